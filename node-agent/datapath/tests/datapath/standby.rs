//! Tests the armed rules in a running node.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, UdpSocket};
use std::sync::Arc;
use std::time::{Duration, Instant};

use etherparse::PacketBuilder;
use sluice_abi::{armed_action, armed_flags, packet_class};
use sluice_datapath::{Datapath, KernelSet, SlotKey, StandbyRule, receivers};
use sluice_plan::{Hash, Standby, StandbyDefence};
use sluice_policy::{Action, Filter, Match};

use crate::plans::{compile, filter, protection, rule};
use crate::traffic::{Wire, passes, udp_from};
use crate::world::{self, World};

pub const NODE: [u8; 4] = [198, 51, 100, 1];
pub const STRANGER: [u8; 4] = [192, 0, 2, 1];

/// Returns a node that exempts 192.0.2.16/28 and a set with 192.0.2.32/28, and a rule for UDP port 9.
pub fn node(world: &World, more: &[Filter]) -> (Datapath, StandbyRule) {
    let mut protection = protection(&["eth0"]);
    let uid = protection.object.uid.clone();
    protection.standby = Some(Box::new(Standby {
        protection: uid.clone(),
        defences: StandbyDefence::LISTED.into(),
        never_drop: vec!["192.0.2.16/28".parse().unwrap()],
        exempt_sets: vec!["partners".into()],
        ..Standby::default()
    }));
    let partners = ["192.0.2.32/28".parse::<ipnet::IpNet>().unwrap()].into_iter().collect();
    let mut datapath = world.open();
    datapath.offer_sets(
        [("partners".to_owned(), Arc::new(KernelSet::make(Hash::default(), partners).unwrap()))].into(),
    );
    datapath.apply(&compile(&[&[protection], more].concat()), &[world.veth("eth0")]).unwrap();
    datapath.seed_flow_table(Instant::now()).unwrap().join().unwrap();
    let rule = StandbyRule {
        protection: uid,
        defence: StandbyDefence::NoReceiver,
        target: "198.51.100.0/31".parse().unwrap(),
        class: packet_class::OTHER,
        protocol: 17,
        source_port: None,
        destination_port: Some(9),
        action: armed_action::DROP_UNREQUESTED,
        flags: 0,
        limit: 1,
        source_limit: None,
        starts_exhausted: false,
        client_rates: Vec::new(),
        spared: vec![Ipv4Addr::new(192, 0, 2, 2).into()],
        listed: Vec::new(),
        began: Instant::now(),
        passed_lengths: 0..0,
    };
    (datapath, rule)
}

fn listing(source: [u8; 4]) -> Vec<(ipnet::IpNet, u16)> {
    vec![(std::net::IpAddr::from(source).into(), 0)]
}

pub fn arrives(source: [u8; 4], destination: [u8; 4], port: u16) -> bool {
    passes("eth0", &udp_from(source, destination, port, b"incoming"))
}

#[test]
fn a_rule_drops_only_its_traffic_and_only_while_it_is_armed() {
    let counting = || {
        filter(
            "all",
            &["eth0"],
            vec![
                rule("count", Action::Count, Match::default()),
                rule("pass", Action::Pass, Match::default()),
            ],
        )
    };
    for more in [vec![], vec![counting()]] {
        world::run(move |world| {
            let (datapath, rule) = node(world, &more);
            assert!(arrives(STRANGER, NODE, 9));
            datapath.defences().arm(std::slice::from_ref(&rule), &BTreeSet::new()).unwrap();
            assert!(!arrives(STRANGER, NODE, 9));
            assert!(arrives(STRANGER, NODE, 10) && arrives(STRANGER, [198, 51, 100, 2], 9));
            for exempt in [2, 17, 33] {
                assert!(arrives([192, 0, 2, exempt], NODE, 9), "{exempt}");
            }
            let counters = datapath.counters().unwrap();
            assert_eq!(
                counters[&SlotKey { policy: rule.protection.clone(), name: "no-receiver".into() }]
                    .drop
                    .packets,
                1
            );
            let totals = counters.values().map(|counts| counts.continued.packets.max(counts.pass.packets));
            assert!(
                totals.filter(|total| *total > 0).collect::<BTreeSet<_>>().len() <= 1,
                "a filter counts a packet twice: {counters:?}"
            );

            datapath.defences().arm(&[StandbyRule { spared: Vec::new(), ..rule }], &BTreeSet::new()).unwrap();
            assert!(!arrives([192, 0, 2, 2], NODE, 9));
            datapath.defences().arm(&[], &BTreeSet::new()).unwrap();
            assert!(arrives(STRANGER, NODE, 9));
        });
    }
}

#[test]
fn a_rule_for_closed_ports_leaves_out_the_open_ones() {
    world::run(|world| {
        let (datapath, rule) = node(world, &[]);
        let closed = StandbyRule { destination_port: None, flags: armed_flags::CLOSED_PORTS, ..rule };
        // The marker of `passes` goes to port 65000.
        datapath.defences().arm(&[closed], &[64, 65_000].into()).unwrap();
        assert_eq!([63, 64, 65].map(|port| arrives(STRANGER, NODE, port)), [false, true, false]);
        let _opened = UdpSocket::bind("0.0.0.0:66").unwrap();
        assert!(arrives(STRANGER, NODE, 66));
    });
}

#[test]
fn the_strictest_of_several_rules_decides() {
    world::run(|world| {
        let (datapath, strict) = node(world, &[]);
        let limit = StandbyRule { source_port: Some(40_000), action: armed_action::LIMIT, ..strict.clone() };
        datapath.defences().arm(std::slice::from_ref(&limit), &BTreeSet::new()).unwrap();
        datapath.defences().arm(&[limit.clone(), strict], &BTreeSet::new()).unwrap();
        assert!(!arrives(STRANGER, NODE, 9));
        datapath.defences().arm(&[limit], &BTreeSet::new()).unwrap();
        assert_eq!([(); 2].map(|()| arrives(STRANGER, NODE, 9)), [true, false]);
    });
}

#[test]
fn a_capacity_limits_each_source_and_spares_the_exempt_ones() {
    world::run(|world| {
        let (datapath, rule) = node(world, &[]);
        let (defence, action) = (StandbyDefence::Capacity, armed_action::CAPACITY);
        let capacity = StandbyRule { defence, action, limit: 100, source_limit: Some(1), ..rule };
        datapath.defences().arm(&[capacity], &BTreeSet::new()).unwrap();
        let other = [192, 0, 2, 3];
        let exempt = [192, 0, 2, 17];
        let arrived = [STRANGER, STRANGER, other, exempt, exempt].map(|source| arrives(source, NODE, 9));
        assert_eq!(arrived, [true, false, true, true, true]);
        assert!(arrives(STRANGER, NODE, 10));
    });
}

/// Builds a TCP segment without data.
fn segment(source: ([u8; 4], u16), destination: ([u8; 4], u16), flags: u8) -> Vec<u8> {
    const FLAGS: usize = 47;
    let builder = PacketBuilder::ethernet2([2, 0, 0, 0, 0, 2], [2, 0, 0, 0, 0, 1])
        .ipv4(source.0, destination.0, 64)
        .tcp(source.1, destination.1, 1, 1_000);
    let mut frame = Vec::new();
    builder.write(&mut frame, &[]).unwrap();
    frame[FLAGS] = flags;
    frame
}

#[test]
fn a_capacity_limits_a_syn_that_reuses_the_ports_of_an_earlier_connection() {
    const FIN: u8 = 0x01;
    const SYN: u8 = 0x02;
    const ACK: u8 = 0x10;
    for last_sent in [ACK, FIN | ACK] {
        world::run(move |world| {
            let (datapath, rule) = node(world, &[]);
            let (client, service) = ((STRANGER, 40_000), (NODE, 9));
            Wire::on("eth0").send(&segment(service, client, last_sent));
            let (defence, action) = (StandbyDefence::Capacity, armed_action::CAPACITY);
            let capacity = StandbyRule { defence, action, class: packet_class::SYN, protocol: 6, ..rule };
            let capacity = StandbyRule { source_limit: Some(1), ..capacity };
            datapath.defences().arm(&[capacity], &BTreeSet::new()).unwrap();
            // The first SYN uses up the source's one flow per second.
            let passed = [SYN, SYN, ACK].map(|flags| passes("eth0", &segment(client, service, flags)));
            assert_eq!(passed, [true, false, true], "after flags {last_sent:#x}");
        });
    }
}

#[test]
fn sockets_and_translated_flows_are_receivers() {
    world::run(|_| {
        world::ip(&["link", "set", "lo", "up"]);
        world::command(
            "nft",
            &[
                "table ip t { chain out { type nat hook output priority 0; udp dport 7 dnat to 127.0.0.1:9; }; }",
            ],
        );
        let (server, client) = (UdpSocket::bind("[::]:9").unwrap(), UdpSocket::bind("127.0.0.1:8").unwrap());
        assert_eq!(receivers::udp_ports().unwrap(), [8, 9].into());
        let is_translated = |port| {
            receivers::is_translated(client.local_addr().unwrap(), ([127, 0, 0, 1], port).into()).unwrap()
        };
        for port in [7, 10] {
            client.send_to(b"datagram", ("127.0.0.1", port)).unwrap();
        }
        server.recv(&mut [0; 8]).unwrap();
        assert_eq!([7, 10, 11].map(is_translated), [true, false, false]);
    });
}

#[test]
fn a_ban_leaves_other_sources_to_the_other_rules() {
    world::run(|world| {
        let (datapath, rule) = node(world, &[]);
        let limit = StandbyRule { action: armed_action::LIMIT, ..rule.clone() };
        let ban = StandbyRule { flags: armed_flags::LISTED_SOURCES, listed: listing(STRANGER), ..rule };
        datapath.defences().arm(&[ban, limit], &BTreeSet::new()).unwrap();
        assert_eq!([1, 3, 3].map(|host| arrives([192, 0, 2, host], NODE, 9)), [false, true, false]);
    });
}

#[test]
fn a_ban_spares_a_flow_only_while_the_node_answers() {
    world::run(|world| {
        let (datapath, rule) = node(world, &[]);
        let answer = || {
            Wire::on("eth0").send(&sluice_frames::patched(
                udp_from(NODE, STRANGER, 40_000, b"answer"),
                34,
                &[0, 9],
            ))
        };
        let (flags, listed) = (armed_flags::LISTED_SOURCES, listing(STRANGER));
        datapath.defences().arm(&[StandbyRule { flags, listed, ..rule }], &BTreeSet::new()).unwrap();
        answer();
        assert!(arrives(STRANGER, NODE, 9));
        std::thread::sleep(Duration::from_millis(2_200));
        assert!(!arrives(STRANGER, NODE, 9));
        answer();
        assert!(arrives(STRANGER, NODE, 9));
    });
}

#[test]
fn each_service_of_a_shared_rule_has_its_own_capacity() {
    world::run(|world| {
        let (datapath, rule) = node(world, &[]);
        let (action, flags) = (armed_action::CAPACITY, armed_flags::LISTED_SERVICES);
        let listed = (100..300).map(|port| (listing(NODE)[0].0, port)).collect();
        datapath
            .defences()
            .arm(&[StandbyRule { action, flags, listed, destination_port: None, ..rule }], &BTreeSet::new())
            .unwrap();
        for port in [100, 101, 299, 300] {
            // A burst of three flows uses up a capacity of one per second.
            assert_eq!(
                [3, 4, 5, 6].map(|host| arrives([192, 0, 2, host], NODE, port)),
                [true, true, true, port == 300]
            );
        }
    });
}
