//! Tests the limits on new flows, and the doubts about services that have none.

use sluice_flood::mine::Reaction;
use sluice_flood::standby::{Traffic, Treatment};
use sluice_plan::{Capacity, FlowLimit, Standby};

use super::world::*;

const LIMITED: Traffic = Traffic::NewFlows { protocol: 17, port: 7777 };
const REQUESTS: Traffic = Traffic::Requests { protocol: 17, port: 7777 };

fn with_capacity(per_second: u32, per_source: Option<u32>) -> World {
    let limit = FlowLimit { per_second, per_source };
    let capacity = Capacity {
        target: std::net::IpAddr::from(NODE).into(),
        protocol: 17,
        ports: 7777..=7777,
        limit,
        shares: Vec::new(),
    };
    World::with(&Standby { capacities: vec![capacity], ..settings() })
}

/// Returns a node whose port 443 has this capacity for new connections.
fn with_tcp_capacity(per_second: u32) -> World {
    let mut settings = with_capacity(per_second, None).guard.settings().clone();
    settings.capacities[0].protocol = 6;
    settings.capacities[0].ports = 443..=443;
    World::with(&settings)
}

#[test]
fn only_new_flows_above_the_capacity_arm_its_limit() {
    let many = Stream { per_second: 10_000, ..PLAYERS };
    for (stream, per_source, is_limited) in [
        (many, None, true),
        (Stream { per_second: 4_000, ..PLAYERS }, Some(100), false),
        (Stream { to: POD, ..many }, None, false),
        (Stream { treatment: Treatment::Wanted, ..many }, None, false),
        (Stream { sources: 1, ..PLAYERS }, None, false),
        (Stream { sources: 1, ..PLAYERS }, Some(100), true),
    ] {
        let mut world = with_capacity(5_000, per_source);
        let armed = world.run(&[stream], 5_000);
        assert_eq!(world.armed() == [LIMITED], is_limited);
        assert!(armed.is_none_or(|(first, _)| first <= 1_000), "{armed:?}");
    }
}

#[test]
fn a_limit_lasts_while_it_drops_and_ends_with_its_capacity() {
    let (mut world, excess) =
        (with_capacity(100, None), Stream { treatment: Treatment::OverCapacity, ..PLAYERS });
    world.run(&[PLAYERS], 500);
    assert_eq!(world.run(&[excess], 30_000), Some((50, 30_000)));
    let [report] = &world.guard.take_reports(4, world.now)[..] else { panic!("not one report") };
    assert!(report.dropped == 30_000 && !report.is_doubtful(), "{report:?}");
    world.guard.configure(&settings(), world.now);
    assert_eq!(world.armed(), []);
}

#[test]
fn without_a_capacity_a_surge_is_only_reported() {
    let answered = Stream { per_second: 3 * THRESHOLD, ..PLAYERS };
    let ignored_after_one_answer = Stream { treatment: Treatment::Wanted, ..DATAGRAMS };
    for (surge, traffic) in [(answered, LIMITED), (ignored_after_one_answer, REQUESTS)] {
        let mut world = World::new();
        world.facts.sockets.insert(7777);
        world.run(&[PLAYERS], 60_000);
        assert_eq!(world.run(&[PLAYERS, surge], 3_000), None);
        let [report] = &world.guard.take_reports(4, world.now)[..] else { panic!("not one report") };
        assert!(report.is_doubtful() && report.rule.traffic == traffic);
        let expected = if traffic == LIMITED { 4_000..6_000 } else { 1_000..1_001 };
        assert!(expected.contains(&report.limit.unwrap().per_second), "{:?}", report.limit);
    }
}

#[test]
fn the_acknowledgments_of_a_download_are_no_requests() {
    for (is_download, reports) in [(true, 0), (false, 1)] {
        let mut world = World::new();
        world.facts.sockets.insert(7777);
        world.facts.sends_full_datagrams = is_download;
        world.run(&[PLAYERS], 10_000);
        world.run(&[Stream { treatment: Treatment::Wanted, per_second: THRESHOLD, ..PLAYERS }], 4_000);
        assert_eq!(world.guard.take_reports(4, world.now).len(), reports);
    }
}

#[test]
fn a_server_that_rations_its_answers_gets_a_proposal_and_one_that_ignores_junk_does_not() {
    let ignored = Stream { per_second: 2_000, ..DATAGRAMS };
    for is_rationed in [true, false] {
        let mut world = World::new();
        world.facts.sockets.insert(7777);
        // Fifty clients come in each second, and the server answers up to 200.
        let answered_ms = if is_rationed { 200 } else { 50 };
        for _ in 0..20 {
            world.run(&[PLAYERS], 50);
            world.run(&[], 950);
        }
        for _ in 0..15 {
            world.run(&[PLAYERS, ignored], answered_ms);
            world.run(&[ignored], 1_000 - answered_ms);
        }
        let limits = Vec::from_iter(
            world.guard.take_reports(4, world.now).iter().map(|report| report.limit.unwrap().per_second),
        );
        assert_eq!((limits, world.armed()), (Vec::from_iter(is_rationed.then_some(80)), vec![]));
    }
}

#[test]
fn a_service_that_was_always_busy_is_not_doubtful() {
    let mut world = World::new();
    world.facts.sockets.insert(7777);
    world.run(&[Stream { per_second: 3 * THRESHOLD, ..PLAYERS }], 10_000);
    assert_eq!(world.guard.take_reports(4, world.now), []);
}

#[test]
fn a_capacity_that_the_node_may_not_enforce_is_proposed() {
    let stated = with_capacity(100, Some(10)).guard.settings().clone();
    for settings in
        [Standby { needs_approval: true, ..stated.clone() }, Standby { defences: Vec::new(), ..stated }]
    {
        let mut world = World::with(&settings);
        assert_eq!(world.run(&[PLAYERS], 2_000), None);
        let [report] = &world.guard.take_reports(4, world.now)[..] else { panic!("not one report") };
        assert!(report.is_doubtful() && report.limit == Some(settings.capacities[0].limit));
    }
}

#[test]
fn a_lasting_doubt_does_not_soon_become_usual() {
    let mut world = World::new();
    world.facts.sockets.insert(7777);
    world.run(&[PLAYERS], 60_000);
    world.run(&[Stream { per_second: 3 * THRESHOLD, ..PLAYERS }], 200_000);
    assert_eq!(world.guard.take_reports(4, world.now).len(), 1);
}

#[test]
fn forged_syns_above_a_capacity_get_the_challenge_below_the_threshold() {
    let mut world = with_tcp_capacity(200);
    let forged = Stream { per_second: THRESHOLD / 10, ..SYNS };
    world.run(&[forged, Stream { to: POD, ..forged }], 2_000);
    assert!(world.guard.rules().all(|armed| armed.rule.target == std::net::IpAddr::from(NODE).into()));
    assert!(world.armed().contains(&Traffic::Syns { port: Some(443) }), "{:?}", world.armed());
}

#[test]
fn bursts_of_distant_clients_within_a_capacity_get_no_challenge() {
    for (per_burst, round_trip_ms) in [(1_000, 160), (1_000, 700), (THRESHOLD / 4, 160)] {
        let mut world = with_tcp_capacity(per_burst + per_burst / 20);
        let burst =
            Stream { per_second: 10 * per_burst, reaction: (Reaction::Accepted, round_trip_ms), ..SYNS };
        for _ in 0..10 {
            world.run(&[burst], 100);
            for _ in 0..18 {
                world.run(&[], INTERVAL);
                assert!(!world.armed().contains(&Traffic::Syns { port: Some(443) }), "{per_burst}");
            }
        }
    }
}

#[test]
fn a_capacity_delays_the_challenge_only_until_a_flood_has_exceeded_its_burst() {
    let time_to_challenge = |mut world: World| {
        while !world.armed().contains(&Traffic::Syns { port: Some(443) }) {
            assert!(world.now < 2_000);
            world.run(&[SYNS], INTERVAL);
        }
        world.now
    };
    let without_capacity = time_to_challenge(World::new());
    for capacity in [60, THRESHOLD / 10, THRESHOLD - 1] {
        let burst_ms = i64::from(1_000 * capacity / (SYNS.per_second - capacity));
        assert!(time_to_challenge(with_tcp_capacity(capacity)) <= without_capacity + burst_ms, "{capacity}");
    }
}

#[test]
fn syns_from_reused_ports_arm_a_limit_and_established_connections_do_not() {
    let known = Stream { per_second: 1_000, treatment: Treatment::Wanted, ..SYNS };
    for (stream, expected) in [
        (known, vec![Traffic::NewFlows { protocol: 6, port: 443 }]),
        (Stream { per_second: 150, ..known }, vec![]),
        (Stream { header: ACKS.header, ..known }, vec![]),
    ] {
        let mut world = with_tcp_capacity(200);
        world.run(&[stream], 2_000);
        assert_eq!(world.armed(), expected);
    }
}

#[test]
fn a_stream_that_the_node_has_requested_is_not_doubtful() {
    let mut world = World::new();
    world.run(&[Stream { to: POD, ..PLAYERS }], 60_000);
    world.run(&[Stream { treatment: Treatment::Wanted, ..DATAGRAMS }], 3_000);
    assert_eq!(world.guard.take_reports(4, world.now), []);
}

#[test]
fn every_port_with_a_capacity_is_limited() {
    let mut settings = with_capacity(20, None).guard.settings().clone();
    settings.capacities[0].ports = 7_000..=7_099;
    let mut world = World::with(&settings);
    let header = |number| sluice_frames::udp_of(50_000, 7_000 + (number % 100) as u16, 100);
    world.run(&[Stream { header, per_second: 60_000, ..PLAYERS }], 3_000);
    assert_eq!(world.armed().len(), 100);
}
