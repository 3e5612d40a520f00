//! Tests the packets that the failsafe protects, and similar ones that it must not. The filter drops every
//! packet that reaches it.

use sluice_abi::dimension::{DIRECT_PROTOCOL, PROTOCOL};
use sluice_abi::{EntryAction, Stage, Stat};
use sluice_datapath::load::{LoadSpec, Loaded};
use sluice_datapath::test_run::XdpAction;
use sluice_plan::{ControlEndpoint, Exception, FailsafeEntry, NodePlan};

use super::balancer_node;
use super::frames::*;
use super::tables::Tables;
use super::{loaded, loaded_with, run, stage};

const NODE: &str = "203.0.113.1";
const PEER: &str = "198.51.100.1";

fn plan() -> NodePlan {
    Tables::new(&[(EntryAction::Drop, 0)]).direct(PROTOCOL, (DIRECT_PROTOCOL, 257), &[0], &[]).plan()
}

fn node(plan: &NodePlan) -> Loaded {
    let mut plan = plan.clone();
    let peer = ControlEndpoint { address: PEER.parse().expect("an address"), port: 6443 };
    plan.failsafe.control_endpoints = vec![peer];
    let loaded = loaded(&plan);
    loaded.set_surroundings(&plan, &[NODE.parse().expect("an address")]).expect("a write to a map");
    loaded
}

fn v4(protocol: u8, ttl: u8, payload: &[u8]) -> Vec<u8> {
    V4 { protocol, ttl, ..V4 }.frame(payload)
}

fn v6(next: u8, hop_limit: u8, payload: &[u8]) -> Vec<u8> {
    V6 { next, hop_limit, ..V6 }.frame(payload)
}

fn ospf(destination: &'static str) -> Vec<u8> {
    V4 { protocol: 89, ttl: 1, destination, ..V4 }.frame(&[0; 24])
}

fn stp(destination: [u8; 6], length: u16) -> Vec<u8> {
    let mut frame = ethernet(&[], length, &[0x42; 46]);
    frame[..6].copy_from_slice(&destination);
    frame
}

/// A DHCP message of the shortest length in a frame to the MAC address `to`.
fn dhcp(ports: (u16, u16), op: u8, client: [u8; 6], to: [u8; 6]) -> Vec<u8> {
    let message = [&[op, 1, 6][..], &[0; 25], &client, &[0; 206]].concat();
    [&to[..], &v4(17, 64, &udp(ports.0, ports.1, &message))[6..]].concat()
}

fn v4_to(destination: &'static str, protocol: u8, ttl: u8, payload: &[u8]) -> Vec<u8> {
    V4 { destination, protocol, ttl, ..V4 }.frame(payload)
}

fn from_link(destination: &'static str, next: u8, payload: &[u8]) -> Vec<u8> {
    V6 { source: "fe80::1", destination, next, hop_limit: 1, ..V6 }.frame(payload)
}

#[test]
fn only_essential_traffic_bypasses_the_rules() {
    let node = node(&plan());
    let cases = [
        ("ARP", true, ethernet(&[], 0x0806, &[0; 28])),
        ("ARP in a VLAN", true, ethernet(&[(0x8100, 7)], 0x0806, &[0; 28])),
        ("a VIP heartbeat", true, stp(*b"\x03SLUCE", 0x88b5)),
        ("the heartbeats' EtherType to a host", false, ethernet(&[], 0x88b5, &[0; 46])),
        ("LACP", true, stp([1, 0x80, 0xc2, 0, 0, 2], 0x8809)),
        ("LACP to a host", false, ethernet(&[], 0x8809, &[0; 46])),
        ("LLDP", true, stp([1, 0x80, 0xc2, 0, 0, 0x0e], 0x88cc)),
        ("LLDP to a host", false, ethernet(&[], 0x88cc, &[0; 46])),
        ("802.1X", true, ethernet(&[], 0x888e, &[0; 46])),
        ("another EtherType", false, ethernet(&[], 0x88cd, &[0; 46])),
        ("STP", true, stp([1, 0x80, 0xc2, 0, 0, 0], 38)),
        ("the last bridge address", true, stp([1, 0x80, 0xc2, 0, 0, 0x0f], 38)),
        ("above the bridge addresses", false, stp([1, 0x80, 0xc2, 0, 0, 0x10], 38)),
        ("IS-IS of level 1", true, stp([1, 0x80, 0xc2, 0, 0, 0x14], 38)),
        ("IS-IS of level 2", true, stp([1, 0x80, 0xc2, 0, 0, 0x15], 38)),
        ("above the IS-IS addresses", false, stp([1, 0x80, 0xc2, 0, 0, 0x16], 38)),
        ("a long IS-IS hello", true, stp([1, 0x80, 0xc2, 0, 0, 0x15], 0x8870)),
        ("IS-IS between two routers", true, stp([9, 0, 0x2b, 0, 0, 5], 38)),
        ("an EtherType to a bridge address", false, stp([1, 0x80, 0xc2, 0, 0, 0], 0x0600)),
        ("neighbour solicitation", true, v6(58, 255, &icmp(135, 0))),
        ("neighbour solicitation from afar", false, v6(58, 254, &icmp(135, 0))),
        ("an echo request", false, v6(58, 255, &icmp(128, 0))),
        ("fragmented neighbour solicitation", false, v6(44, 255, &fragment(58, 0, true, &icmp(135, 0)))),
        ("listener report", true, from_link("ff02::16", 58, &icmp(143, 0))),
        ("listener report between routed addresses", false, v6(58, 1, &icmp(143, 0))),
        ("its type in IPv4", false, v4(1, 255, &icmp(135, 0))),
        ("IGMP", true, v4_to("224.0.0.1", 2, 1, &[0x11; 8])),
        ("IGMP from afar", false, v4_to("224.0.0.1", 2, 2, &[0x11; 8])),
        ("IGMP to the node with a TTL that ends there", false, v4(2, 1, &[0x11; 8])),
        ("DHCP reply to this node", true, dhcp((67, 68), 2, DESTINATION_MAC, DESTINATION_MAC)),
        ("DHCP reply by broadcast", true, dhcp((67, 68), 2, SOURCE_MAC, [0xff; 6])),
        ("DHCP reply for another client", false, dhcp((67, 68), 2, SOURCE_MAC, DESTINATION_MAC)),
        ("DHCP request by broadcast", true, dhcp((68, 67), 1, SOURCE_MAC, [0xff; 6])),
        ("DHCP request by unicast", false, dhcp((68, 67), 1, SOURCE_MAC, DESTINATION_MAC)),
        ("other data to the DHCP client", false, v4(17, 64, &udp(67, 68, &[7; 300]))),
        ("other data to the DHCP server", false, v4(17, 64, &udp(68, 67, b"data"))),
        ("DHCP's port alone", false, v4(17, 64, &udp(67, 53, b""))),
        ("DHCPv6 reply", true, from_link("fe80::2", 17, &udp(547, 546, b""))),
        ("DHCPv6 request", true, from_link("ff02::1:2", 17, &udp(546, 547, b""))),
        ("DHCPv6 reply to a routed address", false, v6(17, 64, &udp(547, 546, b""))),
        ("DHCPv6 request to a routed address", false, v6(17, 64, &udp(546, 547, b""))),
        ("DHCP's ports in IPv6", false, v6(17, 64, &udp(67, 68, b""))),
        ("VRRP", true, v4(112, 255, &[0; 8])),
        ("VRRP to its group", true, v4_to("224.0.0.18", 112, 255, &[0; 8])),
        ("VRRP to another host", false, v4_to("203.0.113.2", 112, 255, &[0; 8])),
        ("VRRP from afar", false, v4(112, 254, &[0; 8])),
        ("OSPF", true, ospf("224.0.0.5")),
        ("OSPF to designated routers", true, ospf("224.0.0.6")),
        ("OSPF to the node", true, ospf(NODE)),
        ("OSPF to the node from afar", false, v4(89, 2, &[0; 24])),
        ("OSPF to another address", false, ospf("203.0.113.2")),
        ("OSPF to another group", false, ospf("224.0.0.7")),
        ("OSPFv3", true, V6 { next: 89, hop_limit: 1, destination: "ff02::5", ..V6 }.frame(&[0; 24])),
        ("BFD", true, v4(17, 255, &udp(49152, 3784, b""))),
        ("BFD to another host", false, v4_to("203.0.113.2", 17, 255, &udp(49152, 3784, b""))),
        ("BFD from afar", false, v4(17, 254, &udp(49152, 3784, b""))),
        ("SSH to the node", true, v4(6, 64, &tcp(4711, 22, SYN))),
        ("SSH to another address", false, V4 { destination: "203.0.113.2", ..V4 }.frame(&tcp(4711, 22, SYN))),
        ("SSH's port in UDP", false, v4(17, 64, &udp(4711, 22, b""))),
        ("from SSH's port", false, v4(6, 64, &tcp(22, 4711, ACK))),
        ("a reply of the API server", true, v4(6, 64, &tcp(6443, 4711, ACK))),
        ("a connection from its port", false, v4(6, 64, &tcp(6443, 4711, SYN))),
        (
            "a reply from its port elsewhere",
            false,
            V4 { source: "198.51.100.2", ..V4 }.frame(&tcp(6443, 4711, ACK)),
        ),
        (
            "its reply to another address",
            false,
            V4 { destination: "203.0.113.2", ..V4 }.frame(&tcp(6443, 4711, ACK)),
        ),
        ("a later fragment", false, V4 { fragment: 3, ..V4 }.frame(&tcp(4711, 22, SYN))),
        ("a malformed one", false, V4 { excess: 1, ..V4 }.frame(&tcp(4711, 22, SYN))),
    ];
    let passed = cases.iter().filter(|(_, passes, _)| *passes).count() as u64;
    for (name, passes, frame) in cases {
        let outcome = run(&node, &frame);
        let expected =
            if passes { (XdpAction::Pass, Stage::Failsafe) } else { (XdpAction::Drop, Stage::Filter) };
        assert_eq!((outcome.verdict, stage(&outcome.trace)), expected, "{name}");
    }
    assert_eq!(node.staged_stat(Stat::FailsafePassed).expect("a statistic"), passed);
}

#[test]
fn each_exception_can_be_turned_off_alone() {
    let frames = Exception::ALL.map(|exception| match exception {
        Exception::Arp => ethernet(&[], 0x0806, &[0; 28]),
        Exception::Eapol => ethernet(&[], 0x888e, &[0; 46]),
        Exception::Lacp => stp([1, 0x80, 0xc2, 0, 0, 2], 0x8809),
        Exception::Lldp => stp([1, 0x80, 0xc2, 0, 0, 0x0e], 0x88cc),
        Exception::Stp => stp([1, 0x80, 0xc2, 0, 0, 0], 38),
        Exception::Isis => stp([1, 0x80, 0xc2, 0, 0, 0x14], 38),
        Exception::Ndp => v6(58, 255, &icmp(135, 0)),
        Exception::Mld => from_link("ff02::16", 58, &icmp(143, 0)),
        Exception::Igmp => v4_to("224.0.0.1", 2, 1, &[0x11; 8]),
        Exception::Dhcp => dhcp((67, 68), 2, DESTINATION_MAC, DESTINATION_MAC),
        Exception::Bfd => v4(17, 255, &udp(49152, 3784, b"")),
        Exception::Vrrp => v4(112, 255, &[0; 8]),
        Exception::Ospf => ospf(NODE),
        Exception::ControlReplies => v4(6, 64, &tcp(6443, 4711, ACK)),
    });
    for disabled in Exception::ALL {
        let mut plan = plan();
        plan.failsafe.disabled = [disabled].into();
        let node = node(&plan);
        for (exception, frame) in Exception::ALL.into_iter().zip(&frames) {
            let expected = if exception == disabled { XdpAction::Drop } else { XdpAction::Pass };
            assert_eq!(run(&node, frame).verdict, expected, "{exception:?} with {disabled:?} turned off");
        }
        assert_eq!(run(&node, &v4(6, 64, &tcp(4711, 22, SYN))).verdict, XdpAction::Pass, "a failsafe port");
    }
}

#[test]
fn a_source_above_the_failsafe_rate_is_filtered() {
    let mut plan = plan();
    // At this rate, the bucket hardly refills during the test.
    plan.failsafe.packets_per_second = 1;
    plan.failsafe.burst = 20;
    let node = node(&plan);
    let verdicts = |source: &'static str| {
        let frame = V4 { source, ..V4 }.frame(&tcp(4711, 22, SYN));
        (0..40).filter(|_| run(&node, &frame).verdict == XdpAction::Pass).count()
    };
    let passed = verdicts("192.0.2.1");
    assert!((20..=25).contains(&passed), "{passed} of a burst of 20 passed");
    assert_eq!(node.staged_stat(Stat::FailsafeLimited).expect("a statistic"), 40 - passed as u64);
    assert!(verdicts("192.0.2.2") >= 20, "another source has a rate of its own");
}

#[test]
fn the_sources_that_share_a_bucket_depend_on_the_seed() {
    let mut plan = plan();
    (plan.failsafe.packets_per_second, plan.failsafe.burst) = (1, 1);
    let [first, second] = [0x243f_6a88_85a3_08d3, 0x1319_8a2e_0370_7344].map(|limit_seed| {
        let node = loaded_with(&plan, LoadSpec { limit_seed, ..LoadSpec::everything(&plan) });
        node.set_surroundings(&plan, &[NODE.parse().unwrap()]).unwrap();
        let mut frame = V4.frame(&tcp(4711, 22, SYN));
        Vec::from_iter((0..1_000u16).filter(|source| {
            frame[28..30].copy_from_slice(&source.to_be_bytes());
            run(&node, &frame).verdict == XdpAction::Drop
        }))
    });
    let in_both = first.iter().filter(|source| second.contains(source)).count();
    assert!(in_both < first.len() / 2, "{first:?} and {second:?}");
}

#[test]
fn a_flood_from_a_control_port_or_to_a_port_of_a_vip_does_not_bypass_the_rules() {
    const VIP: &str = "203.0.113.10";
    let mut plan = NodePlan { filters: plan().filters, ..balancer_node::plan() };
    plan.failsafe.ports = vec![FailsafeEntry::open(22, 6)];
    (plan.failsafe.packets_per_second, plan.failsafe.burst) = (1_000_000, 1_000_000);
    let node = node(&plan);
    let to_vip = |port, flags| V4 { destination: VIP, ..V4 }.frame(&tcp(6443, port, flags));
    let floods = [
        ("from the API server's port", v4(6, 64, &tcp(6443, 4711, ACK))),
        ("from the API server's port to a VIP", to_vip(4711, ACK)),
        ("to port 22 of a VIP", to_vip(22, SYN)),
        ("to the service of a VIP", to_vip(80, ACK)),
    ];
    for (name, mut frame) in floods {
        for source in 0..500u16 {
            // Any source but the API server's own address.
            frame[26..30].copy_from_slice(&[192, 0, (source >> 8) as u8, source as u8]);
            let outcome = run(&node, &frame);
            assert_eq!((outcome.verdict, stage(&outcome.trace)), (XdpAction::Drop, Stage::Filter), "{name}");
        }
    }
    assert_eq!(node.staged_stat(Stat::FailsafePassed).expect("a statistic"), 0);
    // Check that the failsafe port is open, so the flood was not dropped for another reason.
    assert_eq!(run(&node, &v4(6, 64, &tcp(4711, 22, SYN))).verdict, XdpAction::Pass);
}
