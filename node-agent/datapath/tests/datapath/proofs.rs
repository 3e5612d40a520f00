//! Tests how a source proves itself to an armed rule: by a handshake, by having been served, or by coming back over TCP.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use etherparse::PacketBuilder;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use sluice_abi::armed_flags::{PASSES_STUBS, SILENT, SPARES_REGULARS, TRUNCATES};
use sluice_abi::{armed_action, packet_class};
use sluice_datapath::StandbyRule;
use sluice_datapath::test_run::XdpAction;
use sluice_frames::clients::dns_query_for;
use sluice_frames::patched;

use crate::standby::{NODE, STRANGER, arrives, node};
use crate::traffic::{Wire, passes, udp_from};
use crate::world;

const MACS: [[u8; 6]; 2] = [[2, 0, 0, 0, 0, 2], [2, 0, 0, 0, 0, 1]];

fn segment(from: ([u8; 4], u16), to: ([u8; 4], u16), flags: u8, number: u32) -> Vec<u8> {
    let (link, mut frame) = (PacketBuilder::ethernet2(MACS[0], MACS[1]), Vec::new());
    link.ipv4(from.0, to.0, 64).tcp(from.1, to.1, number, 1_000).ack(number).write(&mut frame, &[]).unwrap();
    patched(frame, 47, &[flags])
}

fn datagram(from: (IpAddr, u16), to: (IpAddr, u16), payload: &[u8]) -> Vec<u8> {
    let (link, mut frame) = (PacketBuilder::ethernet2(MACS[0], MACS[1]), Vec::new());
    let header = match (from.0, to.0) {
        (IpAddr::V4(from), IpAddr::V4(to)) => link.ipv4(from.octets(), to.octets(), 64),
        (IpAddr::V6(from), IpAddr::V6(to)) => link.ipv6(from.octets(), to.octets(), 64),
        _ => unreachable!(),
    };
    header.udp(from.1, to.1).write(&mut frame, payload).unwrap();
    frame
}

fn truncation(rule: &StandbyRule, target: IpAddr) -> StandbyRule {
    let (action, flags) = (armed_action::DROP_UNKNOWN, SPARES_REGULARS | TRUNCATES);
    StandbyRule { target: target.into(), destination_port: Some(53), action, flags, ..rule.clone() }
}

#[test]
fn only_the_ack_of_the_nodes_syn_ack_earns_trust() {
    for is_armed_first in [false, true] {
        world::run(move |world| {
            let (datapath, rule) = node(world, &[]);
            let queries = truncation(&rule, NODE.into());
            let rules = [
                queries,
                StandbyRule {
                    class: packet_class::SYN,
                    protocol: 6,
                    action: armed_action::CHALLENGE,
                    ..rule
                },
            ];
            datapath.defences().arm(&rules[..2 * usize::from(is_armed_first)], &BTreeSet::new()).unwrap();
            let (service, client) = ((NODE, 9), |host| ([192, 0, 2, host], 40_000));
            for host in [3, 4] {
                Wire::on("eth0").send(&segment(service, client(host), 0x12, u32::from(host) << 24));
            }
            // Host 3 guesses its number, and host 5 uses that of another handshake.
            for (host, number) in [(3, 3 << 24), (3, 3 << 24 | 2), (5, 3 << 24 | 1), (4, 4 << 24 | 1)] {
                assert!(passes("eth0", &segment(client(host), service, 0x10, number)));
            }
            datapath.defences().arm(&rules, &BTreeSet::new()).unwrap();
            for host in [3, 4, 5] {
                assert_eq!(passes("eth0", &segment(client(host), service, 0x02, host.into())), host == 4);
                let query = udp_from(client(host).0, NODE, 53, &dns_query_for(1, "example", 1));
                assert_eq!(passes("eth0", &query), host == 4);
            }
        });
    }
}

#[test]
fn only_handshakes_refill_the_allowance_of_syns() {
    world::run(|world| {
        let (mut node, arming) = crate::stateful::armed::load(false, world.veth("eth0").ifindex);
        let rule = StandbyRule::plain(ipnet::IpNet::default(), 6, packet_class::SYN, armed_action::CHALLENGE);
        arming.arm(&[rule], &BTreeSet::new()).unwrap();
        // The bot completes only its first handshake, and the gateway every second one.
        let passed = [(1, 1_000), (2, 2)].map(|(host, completes_every)| {
            let is_passed = |number: &u32| {
                let (client, service) = (([198, 18, host, 1], 1_024 + *number as u16), (NODE, 443));
                node.wait(Duration::from_millis(10));
                let receive = |frame: Vec<u8>| node.loaded.run_live(&frame, node.ingress).unwrap().0;
                if number.is_multiple_of(completes_every) {
                    node.recorder.run(&segment(service, client, 0x12, 7), 1, 0).unwrap();
                    receive(segment(client, service, 0x10, 8));
                }
                receive(segment(client, service, 0x02, u32::from(host) << 16 | number)) == XdpAction::Pass
            };
            (0..500).filter(is_passed).count()
        });
        assert_eq!(passed, [18, 500]);
    });
}

#[test]
fn resolvers_that_come_back_over_tcp_do_not_use_up_the_replies_to_their_network() {
    world::run(|world| {
        let (node, arming) = crate::stateful::armed::load(false, world.veth("eth0").ifindex);
        let rule = StandbyRule::plain(ipnet::IpNet::default(), 17, packet_class::OTHER, 0);
        arming.arm(&[truncation(&rule, NODE.into())], &BTreeSet::new()).unwrap();
        let receive = |frame: Vec<u8>| node.loaded.run_live(&frame, node.ingress).unwrap().0;
        let answered = [false, true].map(|comes_back| {
            let is_answered = |host: &u8| {
                let client = ([198, 18, comes_back.into(), *host], 40_000);
                let verdict = receive(udp_from(client.0, NODE, 53, &dns_query_for(1, "example", 1)));
                if comes_back {
                    node.recorder.run(&segment((NODE, 53), client, 0x12, 7), 1, 0).unwrap();
                    receive(segment(client, (NODE, 53), 0x10, 8));
                }
                verdict == XdpAction::Tx
            };
            (1..=250).filter(is_answered).count()
        });
        assert_eq!(answered, [100, 250]);
    });
}

#[test]
fn a_truncation_admits_a_repeated_query_and_on_request_a_stub() {
    world::run(|world| {
        let (mut node, arming) = crate::stateful::armed::load(false, world.veth("eth0").ifindex);
        let rule =
            truncation(&StandbyRule::plain(ipnet::IpNet::default(), 17, packet_class::OTHER, 0), NODE.into());
        arming.arm(&[StandbyRule { flags: rule.flags | PASSES_STUBS, ..rule }], &BTreeSet::new()).unwrap();
        let (client, server) = (|port| (IpAddr::from([198, 18, 0, 1]), port), (NODE.into(), 53));
        let mut ask = |after, port, wants_recursion: u8| {
            node.wait(Duration::from_millis(after));
            let query = patched(dns_query_for(1, "example", 1), 2, &[wants_recursion, 0]);
            node.loaded.run_live(&datagram(client(port), server, &query), node.ingress).unwrap().0
        };
        let verdicts = [ask(0, 40_000, 0), ask(0, 40_001, 0), ask(0, 40_002, 1), ask(5_000, 40_003, 0)];
        assert_eq!(verdicts, [XdpAction::Tx, XdpAction::Tx, XdpAction::Pass, XdpAction::Pass]);
    });
}

#[test]
fn a_silent_truncation_drops_the_first_query_and_admits_its_repeat() {
    world::run(|world| {
        let (mut node, arming) = crate::stateful::armed::load(false, world.veth("eth0").ifindex);
        let rule =
            truncation(&StandbyRule::plain(ipnet::IpNet::default(), 17, packet_class::OTHER, 0), NODE.into());
        arming.arm(&[StandbyRule { flags: rule.flags | SILENT, ..rule }], &BTreeSet::new()).unwrap();
        let verdicts = [40_000, 40_001].map(|port| {
            node.wait(Duration::from_secs(1));
            let (client, query) = ((IpAddr::from([198, 18, 0, 1]), port), dns_query_for(1, "example", 1));
            node.loaded.run_live(&datagram(client, (NODE.into(), 53), &query), node.ingress).unwrap().0
        });
        assert_eq!(verdicts, [XdpAction::Drop, XdpAction::Pass]);
    });
}

#[test]
fn a_source_that_was_served_before_the_flood_passes_a_ban_and_a_later_one_does_not() {
    world::run(|world| {
        let ((datapath, rule), late) = (node(world, &[]), [192, 0, 2, 3]);
        Wire::on("eth0").send(&udp_from(NODE, STRANGER, 50_000, b"an answer"));
        std::thread::sleep(Duration::from_millis(400));
        let began = Instant::now();
        std::thread::sleep(Duration::from_millis(100));
        Wire::on("eth0").send(&udp_from(NODE, late, 50_000, b"an answer"));
        let rule = StandbyRule { flags: SPARES_REGULARS, limit: 100, began, passed_lengths: 76..77, ..rule };
        datapath.defences().arm(&[rule], &BTreeSet::new()).unwrap();
        assert_eq!([STRANGER, late].map(|source| arrives(source, NODE, 9)), [true, false]);
        assert_eq!(
            [47, 48, 49].map(|size| passes("eth0", &udp_from(late, NODE, 9, &vec![0; size]))),
            [false, true, false]
        );
    });
}

/// Returns the truncated answer that RFC 1035 and RFC 6891 prescribe, or `None` unless this is a standard query.
fn expected_answer(query: &[u8]) -> Option<Vec<u8>> {
    (query.get(4..10)? == [0, 1, 0, 0, 0, 0] && query[2] & 0xf8 == 0).then_some(())?;
    let mut end = 12;
    while *query.get(end).filter(|length| **length < 64)? != 0 {
        end += 1 + usize::from(query[end]);
    }
    let (question, rest) = query.split_at_checked(end + 5).filter(|_| end < 12 + 255)?;
    let has_opt = query[10..12] != [0, 0] && rest.len() >= 11 && rest[..3] == [0, 0, 41];
    let opt = has_opt.then(|| [0, 0, 41, 4, 208, 0, 0, rest[7] & 0x80, 0, 0, 0]);
    let header = [query[2] & 1 | 0x86, query[3] & 0x10, 0, 1, 0, 0, 0, 0, 0, has_opt.into()];
    Some(patched(question.iter().copied().chain(opt.into_iter().flatten()).collect(), 2, &header))
}

fn mutated_query(random: &mut StdRng) -> Vec<u8> {
    let labels = (0..random.random_range(1..8)).map(|_| "x".repeat(random.random_range(1..64)));
    let mut query = dns_query_for(1, &Vec::from_iter(labels).join("."), 1);
    if random.random() {
        query[11] = 1;
        query.extend([0, 0, 41, 16, 0, 0, 0, random.random(), 0, 0, 12, 0, 10, 0, 8, 1, 2, 3, 4, 5, 6, 7, 8]);
    }
    let anywhere = random.random_range(0..query.len());
    match random.random_range(0..5) {
        0 => query.truncate(anywhere),
        1 => query[anywhere] = random.random(),
        2 => query[anywhere % 13] = random.random(),
        _ => {}
    }
    query
}

#[test]
fn mutated_queries_get_the_right_truncated_answer_or_none() {
    world::run(|world| {
        let ((datapath, rule), mut random) = (node(world, &[]), StdRng::seed_from_u64(53));
        world::command("ethtool", &["-K", "xeth0", "gro", "on"]);
        world::stay_on_one_cpu();
        let targets: [IpAddr; 2] = [NODE.into(), "2001:db8::1".parse().unwrap()];
        datapath.defences().arm(&targets.map(|target| truncation(&rule, target)), &BTreeSet::new()).unwrap();
        let (wire, mut expected, mut replies) = (Wire::on("xeth0"), Vec::new(), Vec::new());
        for number in 0..4_000u16 {
            let ([high, low], family) = (number.to_be_bytes(), usize::from(number % 2));
            let source =
                [IpAddr::from([100, high, low, 1]), [0x2001, 0xdb8, number, 0, 0, 0, 0, 1].into()][family];
            let (client, server, query) =
                ((source, 40_000), (targets[family], 53), mutated_query(&mut random));
            wire.send(&datagram(client, server, &query));
            if let Some(answer) = expected_answer(&query) {
                assert!(answer.len() <= query.len());
                expected.push(patched(datagram(server, client, &answer), 0, &MACS.concat()));
            }
            world::eventually("the answer", || {
                replies.extend(wire.arrived().into_iter().filter(|frame| frame[..6] == MACS[0]));
                replies.len() >= expected.len()
            });
            assert_eq!(replies.last(), expected.last(), "{query:02x?}");
        }
        assert!((2_000..3_500).contains(&replies.len()), "{}", replies.len());
    });
}
