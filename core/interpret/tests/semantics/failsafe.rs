use sluice_interpret::{ControlPeer, Failsafe, NodeContext, Service, Stage, Verdict};
use sluice_plan::FailsafeEntry;
use sluice_policy::{Action, Balancer, Filter, Hook, Interfaces, Match, VipPort};

use crate::build::*;

const NODE: &str = "198.51.100.1";
const VIP: &str = "203.0.113.10";

fn port(port: u16, protocol: u8, sources: &[&str]) -> FailsafeEntry {
    let sources = sources.iter().map(|text| text.parse().unwrap()).collect();
    FailsafeEntry { sources, ..FailsafeEntry::open(port, protocol) }
}

/// A node that drops everything.
fn closed() -> NodeContext {
    let balancer = Balancer {
        object: object("vip"),
        created: 0,
        nodes: Default::default(),
        interfaces: Interfaces::default(),
        addresses: vec![VIP.parse().unwrap()],
        ports: vec![VipPort { name: "ssh".into(), protocol: 6, port: 22, end_port: None }],
        backends: vec![],
        slots: 256,
        health_check: None,
        options: Default::default(),
    };
    NodeContext {
        hook: Hook::Xdp,
        filters: vec![filter("closed", vec![rule("all", Action::Drop, Match::default())])],
        services: vec![Service::all_healthy(balancer)],
        failsafe: Some(Failsafe {
            ports: vec![
                port(22, 6, &[]),
                port(500, 17, &[]),
                port(23, 6, &["192.0.2.0/24", "2001:db8:5::/48"]),
            ],
            within_rate: true,
            control_peers: vec![ControlPeer { address: "192.0.2.1".parse().unwrap(), port: 6443 }],
            ..Failsafe::default()
        }),
        node_addresses: [NODE, VIP, "2001:db8::2", "fe80::2"].map(|own| own.parse().unwrap()).to_vec(),
        ..NodeContext::default()
    }
}

fn passes_ingress(frame: &[u8]) -> bool {
    let world = closed();
    let outcome = on_eth0(&world, frame);
    assert_eq!(outcome.verdict == Verdict::Pass, outcome.stage == Stage::Failsafe);
    outcome.stage == Stage::Failsafe
}

fn bridge(last: u8, length: u16) -> Vec<u8> {
    let mut frame = ethernet(length, &[0x42, 0x42, 3]);
    frame[..6].copy_from_slice(&[0x01, 0x80, 0xc2, 0, 0, last]);
    frame
}

#[test]
fn link_protocols() {
    for (name, frame, expected) in [
        ("ARP", ethernet(0x0806, &[0; 28]), true),
        ("ARP in a VLAN", tag(0x8100, 9, &ethernet(0x0806, &[0; 28])), true),
        ("a VIP heartbeat", [b"\x03SLUCE", &ethernet(0x88b5, &[0; 46])[6..]].concat(), true),
        ("the heartbeats' EtherType to a host", ethernet(0x88b5, &[0; 46]), false),
        ("RARP", ethernet(0x8035, &[0; 28]), false),
        ("LACP", bridge(2, 0x8809), true),
        ("LACP to a host", ethernet(0x8809, &[1; 46]), false),
        ("LLDP", bridge(14, 0x88cc), true),
        ("LLDP to a host", ethernet(0x88cc, &[2; 46]), false),
        ("802.1X", ethernet(0x888e, &[2; 46]), true),
        ("MACsec", ethernet(0x88e5, &[2; 46]), false),
        ("STP", bridge(0, 38), true),
        ("the last bridge group", bridge(15, 38), true),
        ("beyond the bridge groups", bridge(16, 38), false),
        ("IS-IS of level 1", bridge(0x14, 1497), true),
        ("IS-IS of level 2", bridge(0x15, 1497), true),
        ("beyond IS-IS", bridge(0x16, 38), false),
        ("a long IS-IS hello", bridge(0x15, 0x8870), true),
        ("a long frame to a host", ethernet(0x8870, &[0xfe, 0xfe, 3]), false),
        ("IS-IS between two routers", [&[9, 0, 0x2b, 0, 0, 5][..], &bridge(0, 38)[6..]].concat(), true),
        ("a type to the bridge group", bridge(0, 0x0600), false),
        ("a length to a host", ethernet(38, &[0x42, 0x42, 3]), false),
    ] {
        assert_eq!(passes_ingress(&frame), expected, "{name}");
    }
}

#[test]
fn network_protocols() {
    let v4 = |ttl, destination, protocol, payload: &[u8]| {
        V4 { ttl, destination, ..V4::default() }.frame(protocol, payload)
    };
    let v6 = |hop_limit, destination, protocol, payload: &[u8]| {
        V6 { hop_limit, destination, ..V6::default() }.frame(protocol, payload)
    };
    let between_links = V6 { source: "fe80::1", destination: "fe80::2", hop_limit: 64, ..V6::default() };
    let icmp = |icmp_type: u8| [icmp_type, 0, 0, 0, 0, 0, 0, 0];
    for icmp_type in 0..=255 {
        let is_neighbour = (133..=137).contains(&icmp_type);
        let is_listener = (130..=132).contains(&icmp_type) || icmp_type == 143;
        assert_eq!(passes_ingress(&v6(255, "ff02::1", 58, &icmp(icmp_type))), is_neighbour, "{icmp_type}");
        for (source, destination, is_on_link) in [
            ("fe80::1", "ff02::1", true),
            ("::", "ff02::16", true),
            ("2001:db8:5::1", "ff02::1", false),
            ("fe80::1", "2001:db8::2", false),
        ] {
            let frame = V6 { source, destination, hop_limit: 1, ..V6::default() }.frame(58, &icmp(icmp_type));
            assert_eq!(
                passes_ingress(&frame),
                is_listener && is_on_link,
                "{icmp_type} from {source} to {destination}"
            );
        }
        assert!(!passes_ingress(&v6(254, "ff02::1", 58, &icmp(icmp_type))), "{icmp_type}");
        assert!(!passes_ingress(&v4(255, "224.0.0.1", 1, &icmp(icmp_type))), "{icmp_type}");
    }
    let far = "203.0.113.99";
    for (name, frame, expected) in [
        ("IGMP", v4(1, "224.0.0.1", 2, &[0x11; 8]), true),
        ("IGMP from off-link", v4(2, "224.0.0.1", 2, &[0x11; 8]), false),
        ("IGMP to the node with a TTL that ends there", v4(1, NODE, 2, &[0x11; 8]), false),
        ("other data to the DHCP client", v4(64, NODE, 17, &udp(67, 68)), false),
        ("other data to the DHCP server", v4(64, NODE, 17, &udp(68, 67)), false),
        ("DHCPv6 answer to a routed address", v6(64, "2001:db8::2", 17, &udp(547, 546)), false),
        ("DHCPv6 request", v6(1, "ff02::1:2", 17, &udp(546, 547)), true),
        ("DHCPv6 request to a routed address", v6(64, "2001:db8::2", 17, &udp(546, 547)), false),
        ("unicast VRRP", v4(255, NODE, 112, &[0; 20]), true),
        ("VRRP to another host", v4(255, far, 112, &[0; 20]), false),
        ("DHCP between servers", v4(64, far, 17, &udp(67, 67)), false),
        ("to the DHCP client from elsewhere", v4(64, far, 17, &udp(53, 68)), false),
        ("DHCPv6 answer", v6(64, "fe80::1", 17, &udp(547, 546)), true),
        ("DHCPv6 ports in IPv4", v4(64, far, 17, &udp(547, 546)), false),
        ("DHCP ports in IPv6", v6(64, "fe80::1", 17, &udp(67, 68)), false),
        ("VRRP", v4(255, "224.0.0.18", 112, &[0; 20]), true),
        ("VRRP from off-link", v4(254, "224.0.0.18", 112, &[0; 20]), false),
        ("OSPF", v4(1, "224.0.0.5", 89, &[0; 24]), true),
        ("OSPF designated routers", v4(1, "224.0.0.6", 89, &[0; 24]), true),
        ("OSPFv3", v6(1, "ff02::6", 89, &[0; 24]), true),
        ("OSPF to the node", v4(1, NODE, 89, &[0; 24]), true),
        ("OSPFv3 from a routed address", v6(1, "2001:db8::2", 89, &[0; 24]), false),
        ("OSPFv3 between neighbours", between_links.frame(89, &[0; 24]), true),
        ("OSPF to the node from off-link", v4(2, NODE, 89, &[0; 24]), false),
        ("OSPF to a VIP", v4(1, VIP, 89, &[0; 24]), false),
        ("OSPF to a host", v4(1, far, 89, &[0; 24]), false),
        ("OSPF from off-link", v4(2, "224.0.0.5", 89, &[0; 24]), false),
        ("BFD", v4(255, NODE, 17, &udp(49152, 3784)), true),
        ("BFD to another host", v4(255, far, 17, &udp(49152, 3784)), false),
        ("BFD from off-link", v4(254, NODE, 17, &udp(49152, 3784)), false),
    ] {
        assert_eq!(passes_ingress(&frame), expected, "{name}");
    }
}

#[test]
fn dhcp_must_be_a_broadcast_or_name_the_mac_address_of_its_client() {
    let (receiver, sender, stranger, all) =
        ([2, 0, 0, 0, 0, 2], [2, 0, 0, 0, 0, 1], [2, 0, 0, 0, 0, 9], [0xff; 6]);
    let dhcp = |ports: [u16; 2], op: u8, client: [u8; 6], to: [u8; 6], length: u16| {
        let mut datagram = [ports[0], ports[1], 8 + length, 0].map(u16::to_be_bytes).concat();
        datagram.extend([&[op, 1, 6][..], &[0; 25], &client].concat());
        datagram.resize(8 + usize::from(length), 0);
        [&to[..], &V4::default().frame(17, &datagram)[6..]].concat()
    };
    let outgoing = NodeContext { hook: Hook::TcEgress, ..closed() };
    for (name, frame, may_enter, may_leave) in [
        ("reply to its client", dhcp([67, 68], 2, receiver, receiver, 240), true, true),
        ("broadcast reply", dhcp([67, 68], 2, stranger, all, 300), true, true),
        ("reply for another client", dhcp([67, 68], 2, stranger, receiver, 300), false, false),
        ("short reply", dhcp([67, 68], 2, receiver, receiver, 239), false, false),
        ("request to the client port", dhcp([67, 68], 1, receiver, receiver, 300), false, false),
        ("broadcast request", dhcp([68, 67], 1, sender, all, 300), true, true),
        ("renewal", dhcp([68, 67], 1, sender, receiver, 300), false, true),
        ("renewal for another client", dhcp([68, 67], 1, stranger, receiver, 300), false, false),
    ] {
        assert_eq!(passes_ingress(&frame), may_enter, "{name}");
        assert_eq!(on_eth0(&outgoing, &frame).stage == Stage::Failsafe, may_leave, "{name}, outgoing");
    }
}

#[test]
fn failsafe_ports_apply_only_to_node_addresses() {
    let to =
        |destination, protocol, payload: &[u8]| V4 { destination, ..V4::default() }.frame(protocol, payload);
    assert!(passes_ingress(&to(NODE, 6, &tcp(40000, 22, 2))));
    assert!(passes_ingress(&to(NODE, 17, &udp(40000, 500))));
    assert!(passes_ingress(&V6::default().frame(6, &tcp(40000, 22, 2))));
    assert!(!passes_ingress(&to(NODE, 17, &udp(40000, 22))), "another protocol");
    assert!(!passes_ingress(&to(NODE, 6, &tcp(22, 40000, 2))), "the source port is ignored");
    assert!(!passes_ingress(&to(VIP, 6, &tcp(40000, 22, 2))), "a VIP is not a node address");
    assert!(!passes_ingress(&to("198.51.100.2", 6, &tcp(40000, 22, 2))), "another node");
}

#[test]
fn restricted_failsafe_port_passes_only_its_sources() {
    let to_23 = |source| V4 { source, destination: NODE, ..V4::default() }.frame(6, &tcp(40000, 23, 2));
    assert!(passes_ingress(&to_23("192.0.2.0")));
    assert!(passes_ingress(&to_23("192.0.2.255")));
    assert!(!passes_ingress(&to_23("192.0.3.0")));
    let to_23 = |source| V6 { source, ..V6::default() }.frame(6, &tcp(40000, 23, 2));
    assert!(passes_ingress(&to_23("2001:db8:5::1")));
    assert!(!passes_ingress(&to_23("2001:db8:6::1")));
    assert!(!passes_ingress(&to_23("::ffff:192.0.2.1")), "an IPv4 prefix holds no IPv6 address");
}

#[test]
fn control_replies_must_match_the_exact_endpoint() {
    let reply = |source, destination, source_port, flags| {
        V4 { source, destination, ..V4::default() }.frame(6, &tcp(source_port, 51000, flags))
    };
    assert!(passes_ingress(&reply("192.0.2.1", NODE, 6443, 0x10)));
    assert!(passes_ingress(&reply("192.0.2.1", NODE, 6443, 0x12)));
    assert!(!passes_ingress(&reply("192.0.2.1", NODE, 6443, 0x02)), "without ACK");
    assert!(!passes_ingress(&reply("192.0.2.1", NODE, 6444, 0x10)), "another port");
    assert!(!passes_ingress(&reply("192.0.2.2", NODE, 6443, 0x10)), "a flood from port 6443");
    assert!(!passes_ingress(&reply("192.0.2.1", VIP, 6443, 0x10)), "to a VIP");
}

#[test]
fn broken_packets_and_later_fragments_are_not_exempt() {
    let whole = V4::default().frame(6, &tcp(40000, 22, 2));
    assert!(passes_ingress(&whole));
    assert!(!passes_ingress(&whole[..whole.len() - 1]));
    assert!(!passes_ingress(&V4 { ttl: 1, fragment: 9, ..V4::default() }.frame(2, &[0; 8])));
}

#[test]
fn rules_apply_above_the_failsafe_rate() {
    let mut world = closed();
    let ssh = V4::default().frame(6, &tcp(40000, 22, 2));
    world.failsafe.as_mut().unwrap().within_rate = false;
    assert_eq!(on_eth0(&world, &ssh).rule, Some("all"));
    let ospf = V4 { ttl: 1, ..V4::default() }.frame(89, &[0; 24]);
    assert_eq!(on_eth0(&world, &ospf).rule, Some("all"));
    assert_eq!(on_eth0(&world, &ethernet(0x0806, &[0; 28])).stage, Stage::Failsafe, "ARP has no rate");
    world.failsafe = None;
    assert_eq!(on_eth0(&world, &ethernet(0x0806, &[0; 28])).rule, Some("all"));
}

/// An egress filter must not drop the replies to failsafe traffic.
#[test]
fn replies_to_failsafe_traffic_pass_at_egress() {
    let world = closed();
    let filters = world.filters.into_iter().map(|filter| Filter { hook: Hook::TcEgress, ..filter }).collect();
    let world = NodeContext { hook: Hook::TcEgress, filters, ..world };
    let passes_egress = |source, destination, payload: &[u8]| {
        let frame = V4 { source, destination, ..V4::default() }.frame(6, payload);
        on_eth0(&world, &frame).verdict == Verdict::Pass
    };
    assert!(passes_egress(NODE, "203.0.113.77", &tcp(22, 40_000, 0x12)), "from SSH");
    let ospf = V4 { ttl: 1, source: NODE, destination: "192.0.2.1", ..V4::default() }.frame(89, &[0; 24]);
    assert_eq!(on_eth0(&world, &ospf).verdict, Verdict::Pass, "OSPF to a neighbour");
    assert!(passes_egress(NODE, "192.0.2.1", &tcp(40_000, 6443, 2)), "a connection to a control endpoint");
    assert!(passes_egress(NODE, "192.0.2.9", &tcp(23, 40_000, 0x12)), "to an allowed source");
    assert!(!passes_egress(NODE, "203.0.113.77", &tcp(23, 40_000, 0x12)), "to another source");
    assert!(!passes_egress(NODE, "203.0.113.77", &tcp(22, 25, 2)), "a new connection from the port of SSH");
    assert!(!passes_egress(NODE, "203.0.113.77", &tcp(40_000, 22, 2)), "to a remote SSH server");
    assert!(!passes_egress("198.51.100.9", "203.0.113.77", &tcp(22, 40_000, 0x12)), "from a foreign address");
}
