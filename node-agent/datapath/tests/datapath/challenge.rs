//! Tests the SYN challenge frame by frame.

use std::time::Duration;

use etherparse::{NetSlice, SlicedPacket, TransportSlice};
use sluice_abi::{Counted, INITIAL_SYNS, REPLIES_PER_NETWORK, SharedMap};
use sluice_datapath::ReplyLimits;
use sluice_datapath::load::{LoadSpec, load};
use sluice_datapath::test_run::XdpAction;
use sluice_policy::{Action, Filter, Match, PortRange};

use crate::kernel::frames::{ACK, SYN, V4, V6, ethernet, tcp};
use crate::pipeline::observe::{Node, REPEATS};
use crate::plans::{compile, filter, mitigation, protection, rule};
use crate::world;

const RST: u8 = 4;

/// Builds a frame around a TCP segment.
type Framer = fn(&[u8]) -> Vec<u8>;
type Run<'a> = &'a dyn Fn(&[u8]) -> (XdpAction, Vec<u8>);

fn with_challenge(test: impl Fn(Run) + Send + 'static) {
    world::run(move |world| {
        let ingress = world.veth("eth0").ifindex;
        let plan =
            compile(&[filter("edge", &["eth0"], vec![rule("all", Action::Challenge, Match::default())])]);
        for without_fast_path in [false, true] {
            let loaded = Node { plan: plan.clone(), ..Node::default() }.load(without_fast_path);
            test(&|frame| loaded.run_live(frame, ingress).unwrap());
        }
    });
}

fn segment(port: u16, flags: u8, sequence: u32) -> Vec<u8> {
    let mut segment = tcp(port, 443, flags);
    segment[4..8].copy_from_slice(&sequence.to_be_bytes());
    segment
}

/// Checks a challenge with an independent parser, and returns its cookie.
fn cookie(syn: &[u8], reply: &[u8]) -> u32 {
    let [asked, answered] = [syn, reply].map(|frame| SlicedPacket::from_ethernet(frame).unwrap());
    let (Some(TransportSlice::Tcp(opening)), Some(TransportSlice::Tcp(tcp))) =
        (asked.transport, answered.transport)
    else {
        panic!("{reply:02x?}")
    };
    let checksum = match (asked.net.unwrap(), answered.net.unwrap()) {
        (NetSlice::Ipv4(asked), NetSlice::Ipv4(answered)) => {
            let header = answered.header().to_header();
            assert_eq!(header.header_checksum, header.calc_header_checksum());
            assert_eq!(
                (header.source, header.destination),
                (asked.header().destination(), asked.header().source())
            );
            tcp.calc_checksum_ipv4(header.source, header.destination)
        }
        (NetSlice::Ipv6(asked), NetSlice::Ipv6(answered)) => {
            assert_eq!(answered.header().destination(), asked.header().source());
            tcp.calc_checksum_ipv6(answered.header().source(), answered.header().destination())
        }
        _ => panic!("{reply:02x?}"),
    };
    assert_eq!(tcp.checksum(), checksum.unwrap());
    // A NIC with checksum offload sums from the TCP header to the end of the frame.
    let summed = &reply[tcp.slice().as_ptr().addr() - reply.as_ptr().addr()..];
    let offloaded = etherparse::checksum::Sum16BitWords::new().add_slice(summed).ones_complement();
    assert_eq!(offloaded.to_be(), tcp.checksum());
    assert_eq!((tcp.source_port(), tcp.destination_port()), (443, opening.source_port()));
    assert!(tcp.ack() && !tcp.syn() && !tcp.rst() && tcp.payload().is_empty() && reply.len() <= syn.len());
    assert_eq!(reply[..6], syn[6..12]);
    tcp.acknowledgment_number()
}

#[test]
fn a_source_is_trusted_once_it_returns_the_cookie() {
    with_challenge(|run| {
        let families: [Framer; 4] = [
            |data| V4 { options: 4, ..V4 }.frame(data),
            |data| V4 { source: "198.18.8.1", ..V4 }.frame(data),
            |data| ethernet(&[(0x8100, 7)], 0x0800, &V4 { source: "198.18.9.1", ..V4 }.packet(data)),
            |data| V6.frame(data),
        ];
        for frame in families {
            let syn = frame(&[&segment(40_000, SYN, 1)[..], &[7; 40]].concat());
            let (verdict, reply) = run(&syn);
            assert_eq!(verdict, XdpAction::Tx);
            assert!(reply.len() < syn.len(), "the data is cut off");
            let cookie = cookie(&syn, &reply);
            for (flags, sequence) in [(RST, cookie ^ 2), (RST, cookie ^ 1), (ACK, cookie)] {
                assert_eq!(run(&frame(&segment(40_000, flags, sequence))).0, XdpAction::Pass);
                assert_eq!(run(&syn).0, XdpAction::Tx);
            }
            assert_eq!(run(&frame(&segment(40_000, RST, cookie))).0, XdpAction::Drop);
            assert_eq!(
                run(&frame(&segment(50_000, SYN, 1))).0,
                XdpAction::Pass,
                "a NAT has changed the port"
            );
            let passed = (0..2_000)
                .filter(|port| run(&frame(&segment(*port, SYN, 2))).0 == XdpAction::Pass)
                .count() as u32;
            assert_eq!(passed, INITIAL_SYNS);
        }
    });
}

#[test]
fn the_rest_of_a_syn_does_not_spoil_an_offloaded_checksum() {
    with_challenge(|run| {
        let segment = [&segment(40_000, SYN, 1)[..], &[7; 20]].concat();
        for syn in [V4.frame(&segment), V6.frame(&segment)] {
            cookie(&syn, &run(&syn).1);
        }
    });
}

#[test]
fn a_retransmission_passes_without_making_its_source_trusted() {
    with_challenge(|run| {
        let syn = |sequence| run(&V4.frame(&segment(40_000, SYN, sequence))).0;
        assert_eq!([syn(1), syn(1)], [XdpAction::Tx; 2]);
        std::thread::sleep(Duration::from_secs(1));
        assert_eq!([syn(2), syn(1), syn(3)], [XdpAction::Tx, XdpAction::Pass, XdpAction::Tx]);
    });
}

#[test]
fn forged_syns_cannot_flood_a_network_with_challenges() {
    with_challenge(|run| {
        let from = |third: u8, number: u32| {
            let mut frame = V4.frame(&segment(40_000, SYN, number));
            frame[26..30].copy_from_slice(&[203, 0, third, number as u8]);
            run(&frame).0
        };
        let verdicts: Vec<_> = (0..3_000).map(|number| from(113, number)).collect();
        let replies = verdicts.iter().filter(|verdict| **verdict == XdpAction::Tx).count() as u64;
        assert!(
            (REPLIES_PER_NETWORK..500).contains(&replies) && !verdicts.contains(&XdpAction::Pass),
            "{replies}"
        );
        assert_eq!(from(114, 1), XdpAction::Tx);
    });
}

#[test]
fn a_node_challenges_from_its_own_mac_within_its_budget_and_still_admits_retries() {
    world::run(|world| {
        let [ingress, other] = ["eth0", "eth1"].map(|name| world.veth(name).ifindex);
        let plan =
            compile(&[filter("edge", &["eth0"], vec![rule("all", Action::Challenge, Match::default())])]);
        for without_fast_path in [false, true] {
            let loaded = load(
                &plan,
                &LoadSpec { without_fast_path, has_test_clock: true, ..LoadSpec::everything(&plan) },
            )
            .unwrap();
            let limits = ReplyLimits(loaded.shared(SharedMap::Replies).unwrap());
            limits.set_budget(1_000.try_into().unwrap()).unwrap();
            limits.set_sources(&[(ingress, [2, 0, 0, 0, 0, 1])]).unwrap();
            let run = |network: u8, host: u8, ingress| {
                let mut frame = V4.frame(&segment(40_000, SYN, network.into()));
                frame[..6].copy_from_slice(&[2, 0, 0, 0, 0, host]);
                frame[26..30].copy_from_slice(&[198, 18, network, 1]);
                loaded.run_live(&frame, ingress).unwrap().0
            };
            loaded.set_clock(Duration::from_secs(1_000)).unwrap();
            assert_eq!((0..100).filter(|network| run(*network, 1, ingress) == XdpAction::Tx).count(), 21);
            loaded.set_clock(Duration::from_secs(1_001)).unwrap();
            assert_eq!(run(99, 1, ingress), XdpAction::Pass);
            assert_eq!(
                [run(200, 2, ingress), run(201, 1, other), run(202, 1, ingress)],
                [XdpAction::Drop, XdpAction::Drop, XdpAction::Tx]
            );
        }
    });
}

#[test]
fn other_services_still_send_challenges_during_a_flood_above_the_budget() {
    const BUDGET: u32 = 40_000;
    world::run(|world| {
        let ingress = world.veth("eth0").ifindex;
        let plan =
            compile(&[filter("edge", &["eth0"], vec![rule("all", Action::Challenge, Match::default())])]);
        for without_fast_path in [false, true] {
            let spec = LoadSpec { without_fast_path, has_test_clock: true, ..LoadSpec::everything(&plan) };
            let (loaded, mut sources) =
                (load(&plan, &spec).unwrap(), (0x40_0000u32..).map(|network| network << 8));
            let limits = ReplyLimits(loaded.shared(SharedMap::Replies).unwrap());
            limits.set_budget(BUDGET.try_into().unwrap()).unwrap();
            limits.set_sources(&[(ingress, V4.frame(&[])[..6].try_into().unwrap())]).unwrap();
            // In each jiffy of 4 ms, the largest flood comes first. It is three times the budget.
            let mut services = [(80u16, 480, 0), (443, 16, 0), (993, 1, 0)];
            for jiffy in 0..200 {
                loaded.set_clock(Duration::from_millis(1_000_000 + 4 * jiffy)).unwrap();
                for (port, packets, replies) in &mut services {
                    for source in sources.by_ref().take(*packets) {
                        let mut frame = V4.frame(&segment(40_000, SYN, source));
                        frame[26..30].copy_from_slice(&source.to_be_bytes());
                        frame[36..38].copy_from_slice(&port.to_be_bytes());
                        *replies += u32::from(loaded.run_live(&frame, ingress).unwrap().0 == XdpAction::Tx);
                    }
                }
            }
            let [flooded, busy, quiet] = services.map(|(.., replies)| replies);
            assert!(quiet == 200 && busy >= 200 * 16 * 95 / 100, "{services:?}");
            assert!((BUDGET * 7 / 10..BUDGET).contains(&(flooded + busy + quiet)), "{services:?}");
        }
    });
}

fn to_port(port: u16) -> Match {
    Match {
        protocols: vec![6],
        destination_ports: vec![PortRange { first: port, last: port }],
        ..Match::default()
    }
}

#[test]
fn later_rules_apply_first_and_count_once() {
    world::run(|world| {
        let actions = [Action::Drop, Action::Pass, Action::Count, Action::Next, Action::Challenge];
        let later =
            (1..).zip(actions).map(|(port, action)| rule(&format!("port-{port}"), action, to_port(port)));
        let rules = [rule("all", Action::Challenge, Match::default())].into_iter().chain(later).collect();
        let node = Node { plan: compile(&[filter("edge", &["eth0"], rules)]), ..Node::default() };
        let frames: Vec<_> = [SYN, ACK]
            .into_iter()
            .flat_map(|flags| (1..=6).map(move |port| V4.frame(&tcp(7, port, flags))))
            .collect();
        let seen = node.observe_both(&frames, world.veth("eth0").ifindex);
        let verdicts: Vec<_> = seen.verdicts[..12].iter().map(|(verdict, _)| *verdict).collect();
        let of = |verdict| [XdpAction::Drop, verdict, verdict, verdict, verdict, verdict];
        assert_eq!(verdicts, [of(XdpAction::Tx), of(XdpAction::Pass)].concat());
        assert_eq!(seen.counted(Counted::Drop), 7 * REPEATS);
    });
}

#[test]
fn a_mitigations_defence_and_a_rule_that_lists_the_port_apply_at_a_failsafe_port() {
    world::run(|world| {
        let ingress = world.veth("eth0").ifindex;
        let verdicts = |first: Filter| {
            let ban = filter("ban", &["eth0"], vec![rule("all", Action::Drop, Match::default())]);
            let mut plan = compile(&[first, ban, protection(&["eth0"])]);
            plan.failsafe.ports = vec![sluice_plan::FailsafeEntry::open(22, 6)];
            (plan.failsafe.packets_per_second, plan.failsafe.burst) = (1000, 1000);
            let node = Node {
                plan,
                addresses: vec![V4.destination.parse().unwrap()],
                sent: vec![V6.frame(&tcp(1, 1, ACK))],
                ..Node::default()
            };
            let seen = node.observe_both(&[SYN, ACK].map(|flags| V4.frame(&tcp(7, 22, flags))), ingress);
            [seen.verdicts[0].0, seen.verdicts[1].0]
        };
        let rules = |matches: Match| {
            vec![
                rule("challenge", Action::Challenge, matches.clone()),
                rule("pattern", Action::Drop, matches),
            ]
        };
        let of_user = |matches| Filter { priority: 200, ..filter("user", &["eth0"], rules(matches)) };
        let range = Match {
            destination_ports: vec![sluice_policy::PortRange { first: 20, last: 25 }],
            ..to_port(22)
        };
        assert_eq!(verdicts(mitigation(rules(to_port(22)))), [XdpAction::Tx, XdpAction::Pass]);
        assert_eq!(verdicts(of_user(range)), [XdpAction::Pass; 2]);
        assert_eq!(verdicts(of_user(to_port(22))), [XdpAction::Drop; 2]);
    });
}

#[test]
fn challenged_syns_do_not_use_up_the_failsafes_rate() {
    world::run(|world| {
        let ban = filter("ban", &["eth0"], vec![rule("all", Action::Drop, Match::default())]);
        let mut plan = compile(&[
            mitigation(vec![rule("challenge", Action::Challenge, to_port(22))]),
            ban,
            protection(&["eth0"]),
        ]);
        plan.failsafe.ports = vec![sluice_plan::FailsafeEntry::open(22, 6)];
        (plan.failsafe.packets_per_second, plan.failsafe.burst) = (1, 3);
        let node =
            Node { plan, addresses: vec![V4.destination.parse().unwrap()], samples: true, ..Node::default() };
        let (loaded, ingress) = (node.load(false), world.veth("eth0").ifindex);
        let run = |flags| loaded.run_live(&V4.frame(&tcp(7, 22, flags)), ingress).unwrap().0;
        assert_eq!([SYN; 10].map(run), [XdpAction::Tx; 10]);
        assert_eq!([ACK; 4].map(run), [XdpAction::Pass, XdpAction::Pass, XdpAction::Pass, XdpAction::Drop]);
    });
}

#[test]
fn a_host_that_only_resets_forged_connections_is_not_trusted() {
    with_challenge(|run| {
        let is_passed = |number: u32| {
            let source = format!("198.18.{}.1", number % 50).leak();
            let frame = |flags, sequence| V4 { source, ..V4 }.frame(&segment(number as u16, flags, sequence));
            let (verdict, reply) = run(&frame(SYN, number));
            if verdict == XdpAction::Tx {
                run(&frame(RST, cookie(&frame(SYN, number), &reply)));
            }
            verdict == XdpAction::Pass
        };
        let started = std::time::Instant::now();
        let passed = (0..3_000).filter(|number| is_passed(*number)).count() as f64;
        assert!(
            passed
                <= 102.0 + started.elapsed().as_secs_f64() * sluice_abi::Budget::Repeats.per_second() as f64,
            "{passed}"
        );
    });
}

#[test]
fn a_retransmission_passes_from_another_address_of_a_nat() {
    with_challenge(|run| {
        let syn = |source| run(&V4 { source, ..V4 }.frame(&segment(40_000, SYN, 1))).0;
        assert_eq!(syn("100.96.0.1"), XdpAction::Tx);
        std::thread::sleep(Duration::from_secs(1));
        assert_eq!([syn("198.18.0.1"), syn("100.97.0.2")], [XdpAction::Tx, XdpAction::Pass]);
    });
}
