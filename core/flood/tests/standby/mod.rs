//! Tests the decisions of one node's guard.
#![allow(clippy::unwrap_used, reason = "a panic is how a test fails")]

mod capacity;
mod limits;
mod mixes;
mod proofs;
pub mod world;

use sluice_flood::mine::Reaction::{Accepted, Answered, Rejected, Unanswered, Unknown};
use sluice_flood::standby::{Report, Traffic, Treatment};
use sluice_frames::{icmp, udp_of};
use sluice_plan::{Rejection, Standby, StandbyDefence};
use world::*;

const RANDOM_PORTS: Stream =
    Stream { header: |number| udp_of(50_000, (number * 7 % 20_000) as u16 + 1, 100), ..DATAGRAMS };

#[test]
fn each_flood_gets_its_rule_within_300_ms() {
    for (flood, expected) in [
        (SYNS, Traffic::Syns { port: Some(443) }),
        (Stream { reaction: (Rejected, 0), ..SYNS }, Traffic::Syns { port: Some(443) }),
        (Stream { treatment: Treatment::Balanced, ..SYNS }, Traffic::Syns { port: Some(443) }),
        (ACKS, Traffic::Segments { port: Some(443) }),
        (NTP_REPLIES, Traffic::Replies { source_port: Some(123) }),
        (DATAGRAMS, Traffic::ClosedPorts { port: Some(7777) }),
        (Stream { to: POD, reaction: (Rejected, 0), ..DATAGRAMS }, Traffic::ClosedPorts { port: Some(7777) }),
        (RANDOM_PORTS, Traffic::ClosedPorts { port: None }),
        (Stream { protocol: 1, header: |_| icmp(8, 0), ..DATAGRAMS }, Traffic::EchoRequests),
        (Stream { protocol: 47, sources: 1, reaction: (Rejected, 0), ..DATAGRAMS }, Traffic::Protocol(47)),
        (Stream { protocol: 200, sources: 1, ..DATAGRAMS }, Traffic::Protocol(200)),
    ] {
        let mut world = World::new();
        world.run(&[flood], 300);
        assert_eq!(world.armed(), [expected]);
        assert_eq!(world.guard.rules().next().unwrap().rule.target.addr(), flood.to);
    }
}

#[test]
fn junk_at_a_served_port_gets_the_retry_test_within_a_second() {
    let mut world = World::new();
    world.facts.sockets.insert(7777);
    world.run(&[PLAYERS], 1_000);
    world.run(&[PLAYERS, DATAGRAMS], 1_000);
    assert_eq!(world.armed(), [Traffic::Junk { port: 7777 }]);
}

#[test]
fn traffic_that_resembles_a_flood_arms_nothing() {
    type Prepare = fn(&mut World);
    let answering: Prepare = |world| {
        world.facts.sockets.insert(7777);
        world.run(&[PLAYERS], 1_000);
    };
    let slow = Stream { reaction: (Answered, 1_200), ..DATAGRAMS };
    let cases: [(&str, Prepare, &[Stream]); 13] = [
        ("a flood below the threshold", |_| (), &[Stream { per_second: THRESHOLD * 9 / 10, ..SYNS }]),
        (
            "the clients of a restarting server",
            |world| _ = world.run(&[Stream { reaction: (Accepted, 100), ..SYNS }], 500),
            &[Stream { reaction: (Rejected, 0), sources: 40, ..SYNS }],
        ),
        ("a crowd", |_| (), &[Stream { reaction: (Accepted, 100), ..SYNS }]),
        (
            "a crowd at a load balancer",
            |_| (),
            &[
                Stream { treatment: Treatment::Balanced, ..SYNS },
                Stream { treatment: Treatment::Balanced, per_second: 9 * THRESHOLD, ..ACKS },
            ],
        ),
        ("a server that answers by another path", |_| (), &[Stream { reaction: (Unanswered, 0), ..ACKS }]),
        (
            "transit",
            |_| (),
            &[Stream { reaction: (Unknown, 0), ..ACKS }, Stream { reaction: (Unknown, 0), ..DATAGRAMS }],
        ),
        ("a log collector", |world| _ = world.facts.sockets.insert(7777), &[DATAGRAMS]),
        ("a host port", |world| _ = world.facts.host_ports.insert(7777), &[DATAGRAMS]),
        ("a host port under an eBPF CNI", |world| world.facts.has_cni_program = true, &[DATAGRAMS]),
        (
            "one-way streams to a pod",
            |_| (),
            &[Stream { to: POD, ..DATAGRAMS }, Stream { to: POD, ..RANDOM_PORTS }],
        ),
        ("a tunnel that answers nothing", |_| (), &[Stream { protocol: 47, sources: 1, ..DATAGRAMS }]),
        ("an overloaded server", answering, &[DATAGRAMS, Stream { per_second: THRESHOLD / 2, ..PLAYERS }]),
        (
            "a service that has always been slow",
            |world| {
                world.facts.sockets.insert(7777);
                world.run(&[Stream { reaction: (Answered, 1_200), ..PLAYERS }], 4_000);
            },
            &[slow],
        ),
    ];
    for (name, prepare, streams) in cases {
        let mut world = World::new();
        prepare(&mut world);
        assert_eq!(world.run(streams, 4_000), None, "{name}: {:?}", world.armed());
    }
}

#[test]
fn a_known_one_way_sender_is_spared_up_to_four_times_its_rate() {
    let sender = Stream { sources: 1, per_second: 3 * THRESHOLD / 4, ..DATAGRAMS };
    let burst = Stream { per_second: 3 * sender.per_second, ..sender };
    let flood = Stream { per_second: 20 * sender.per_second, ..sender };
    for is_beside_flood in [false, true] {
        let mut world = World::new();
        world.facts.sockets.insert(7777);
        world.run(&[PLAYERS, sender], 7_000);
        assert_eq!(world.run(&[PLAYERS, burst], 3_000), None);
        if is_beside_flood {
            world.run(&[PLAYERS, burst, DATAGRAMS], 1_500);
            assert_eq!(Vec::from_iter(world.guard.rules().map(|armed| armed.spared.len())), [1]);
        }
        world.run(&[PLAYERS, flood], 3_000);
        assert_eq!(Vec::from_iter(world.guard.rules().map(|armed| armed.spared.len())), [0]);
    }
}

#[test]
fn one_answered_query_does_not_make_a_flood_a_known_stream() {
    let mut world = World::new();
    world.facts.sockets.insert(7777);
    world.run(&[PLAYERS, Stream { sources: 1, ..PLAYERS }], 50);
    world.run(&[PLAYERS], 8_000);
    world.run(&[PLAYERS, Stream { sources: 1, ..DATAGRAMS }], 1_500);
    assert_eq!(Vec::from_iter(world.guard.rules().map(|armed| armed.spared.len())), [0]);
}

#[test]
fn a_known_monitor_is_spared_during_a_flood_of_pings() {
    let (mut world, pings) = (World::new(), Stream { protocol: 1, header: |_| icmp(8, 0), ..DATAGRAMS });
    for _ in 0..3 {
        world.run(&[Stream { sources: 5, per_second: 1_000, ..pings }], 50);
        world.run(&[], 60_000);
    }
    world.run(&[pings], 500);
    assert_eq!(Vec::from_iter(world.guard.rules().map(|armed| armed.spared.len())), [5]);
}

#[test]
fn fragmented_replies_get_rules_although_their_first_parts_are_below_the_threshold() {
    let first = Stream { per_second: 2 * THRESHOLD / 3, ..NTP_REPLIES };
    let later = Stream { per_second: 4 * THRESHOLD / 3, is_later_fragment: true, ..DATAGRAMS };
    for alone in [first, later] {
        assert_eq!(World::new().run(&[alone], 3_000), None);
    }
    let mut world = World::new();
    world.run(&[first, later], 1_000);
    assert_eq!(world.armed(), [Traffic::Replies { source_port: Some(123) }, Traffic::Fragments]);
}

#[test]
fn the_leader_gets_two_seconds_to_find_a_pattern_for_junk() {
    for finds_one in [false, true] {
        let mut world = World::new();
        world.facts.has_leader = true;
        world.facts.sockets.insert(7777);
        world.run(&[PLAYERS], 1_000);
        assert_eq!(world.run(&[PLAYERS, DATAGRAMS], 1_500), None);
        if finds_one {
            world.guard.note_new_mitigation(world.now);
        }
        let treatment = if finds_one { Treatment::DroppedByMitigation } else { Treatment::Passed };
        assert_eq!(world.run(&[PLAYERS, Stream { treatment, ..DATAGRAMS }], 2_000).is_none(), finds_one);
    }
}

#[test]
fn the_mined_rules_of_other_floods_do_not_keep_junk_waiting() {
    let mut world = World::new();
    world.facts.has_leader = true;
    world.facts.sockets.insert(7777);
    world.run(&[PLAYERS], 1_000);
    for _ in 0..2 {
        world.run(&[PLAYERS, DATAGRAMS], 900);
        world.guard.note_new_mitigation(world.now);
    }
    assert!(world.run(&[PLAYERS, DATAGRAMS], 500).is_some());
}

#[test]
fn a_one_way_stream_does_not_hide_a_flood() {
    let mut world = World::new();
    world.facts.sockets.insert(514);
    let logs = Stream { header: |_| udp_of(50_000, 514, 100), per_second: 10 * THRESHOLD, ..DATAGRAMS };
    world.run(&[logs, DATAGRAMS], 1_000);
    assert_eq!(world.armed(), [Traffic::ClosedPorts { port: None }]);
    assert_eq!(Vec::from_iter(world.guard.open_ports()), [&514]);
}

#[test]
fn a_rule_stays_between_pulses_and_ends_after_the_hold_down() {
    let (mut world, clients) = (World::new(), Stream { per_second: 1_000, reaction: (Accepted, 20), ..SYNS });
    world.run(&[SYNS], 500);
    for _ in 0..3 {
        assert_eq!(world.run(&[clients], 5_000), Some((50, 5_000)));
        assert_eq!(world.run(&[SYNS], 500), Some((50, 500)));
    }
    let (_, last) = world.run(&[clients], 12_000).unwrap();
    assert!((10_000..11_500).contains(&last), "{last}");
}

#[test]
fn a_challenge_for_a_distant_crowd_is_lifted_and_not_armed_again() {
    let mut world = World::new();
    let (_, last) = world.run(&[Stream { reaction: (Accepted, 300), ..SYNS }], 40_000).unwrap();
    assert!(last < 2_000, "{last}");
    let [report, doubt] = &world.guard.take_reports(4, world.now)[..] else { panic!("not two reports") };
    assert!(doubt.is_doubtful() && report.is_lifted && report.ended_ms_ago > Some(38_000), "{report:?}");
    assert_eq!(&Report::decode(&report.encode()).unwrap(), report);
}

#[test]
fn a_rule_for_a_closed_port_ends_when_the_port_gets_a_receiver() {
    type Open = fn(&mut World);
    let rejected = Stream { to: POD, reaction: (Rejected, 0), ..DATAGRAMS };
    let cases: [(Stream, Open, i64); 3] = [
        (DATAGRAMS, |world| _ = world.facts.sockets.insert(7777), 1_000),
        (DATAGRAMS, |world| _ = world.facts.host_ports.insert(7777), 1_200),
        (rejected, |_| (), 2_500),
    ];
    for (stream, open, within) in cases {
        let mut world = World::new();
        world.run(&[stream], 2_000).unwrap();
        open(&mut world);
        let armed = world.run(&[Stream { reaction: (Unanswered, 0), ..stream }], 40_000);
        assert!(armed.is_none_or(|(_, last)| last <= within), "{armed:?}");
    }
}

#[test]
fn a_mined_rule_never_ends_a_defence() {
    let crude = Stream { per_second: 9 * THRESHOLD, ..SYNS };
    let mined = Stream { treatment: Treatment::DroppedByMitigation, ..crude };
    let careful = Stream { per_second: 3 * THRESHOLD / 2, ..SYNS };
    for streams in [&[mined, careful][..], &[mined]] {
        let mut world = World::new();
        world.run(&[crude], 1_000).unwrap();
        assert_eq!(world.run(streams, 12_000), Some((50, 12_000)));
        let [report] = &world.guard.take_reports(4, world.now)[..] else { panic!("not one report") };
        assert!(report.armed_ms_ago > 12_000, "{report:?}");
    }
}

#[test]
fn a_rule_ends_after_the_hold_down_once_a_users_filter_drops_its_flood() {
    let mut world = World::new();
    world.run(&[NTP_REPLIES], 1_000).unwrap();
    let (_, last) = world.run(&[Stream { treatment: Treatment::Dropped, ..NTP_REPLIES }], 12_000).unwrap();
    assert!((10_000..11_000).contains(&last), "{last}");
}

#[test]
fn the_settings_prevent_a_rule_and_end_an_armed_one() {
    let rejection =
        Rejection { target: std::net::IpAddr::V4(NODE).into(), protocol: Some(6), destination_port: None };
    let restrictions = [
        Standby { defences: vec![StandbyDefence::NoReceiver], ..settings() },
        Standby { targets: vec!["192.0.2.0/24".parse().unwrap()], ..settings() },
        Standby { rejections: vec![rejection], ..settings() },
    ];
    for restricted in restrictions {
        let mut world = World::new();
        world.run(&[SYNS], 500).unwrap();
        world.guard.configure(&restricted, world.now);
        assert_eq!(world.run(&[SYNS], 1_000), None, "{restricted:?}");
    }
    let exempting = Standby { never_drop: vec!["198.0.0.0/8".parse().unwrap()], ..settings() };
    assert_eq!(World::with(&exempting).run(&[SYNS], 1_000), None);
}

#[test]
fn queries_that_a_slow_resolver_has_not_answered_yet_get_no_defence() {
    let mut world = World::new();
    (world.facts.sockets, world.facts.has_leader) = ([7777].into(), true);
    world.run(&[PLAYERS], 1_000);
    assert_eq!(world.run(&[Stream { reaction: (Answered, 1_500), ..DATAGRAMS }], 4_500), None);
}
