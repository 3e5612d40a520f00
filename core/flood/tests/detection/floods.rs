//! Tests that floods are found and described.

use std::sync::Arc;

use sluice_address_set::AddressSet;
use sluice_flood::detect::{Capacity, Detector, Finding, KnownFlood, Reaction, RuleKind, Sample, Settings};
use sluice_frames::clients;
use sluice_frames::floods::Flood;

use super::world::{CLIENTS, SERVER, SERVER6, Sampled, TICK_MS, World, net, scattered};

#[test]
fn each_flood_is_described_within_half_a_second_and_no_client_matches() {
    use Flood::*;
    let v4 = [Ntp, DnsFragments, Ssdp, Memcached, Syn, Ack, Gre, RandomUdp, Carpet, ThreeAtOnce]
        .map(|flood| (flood, SERVER));
    let with_patterns =
        [SynFromTool, RandomSubdomains].map(|flood| [(flood, SERVER), (flood, SERVER6)]).concat();
    for (flood, server) in v4.into_iter().chain([(Ntp, SERVER6), (Syn, SERVER6)]).chain(with_patterns) {
        let mut world = World::with_baseline(server, Settings::default());
        world.run(500, 500, |number, server| flood.frame(number, server));
        let target = if flood == Carpet { net("203.0.113.0/24") } else { world.server.into() };
        let found = &world.findings;
        assert!(
            !found.is_empty() && found.iter().all(|(_, finding)| finding.target == target),
            "{flood:?}: {}",
            found.len()
        );
        let dropped = world.dropped(|number, server| flood.frame(number, server));
        assert!(dropped >= 0.95, "{flood:?} to {server}: {dropped}: {:?}", found[0].1.remainder);
        assert_eq!(world.clients_dropped(), 0.0, "{flood:?} to {server}");
    }
}

#[test]
fn a_known_flood_is_measured_and_a_new_vector_is_found_beside_it() {
    let mut world = World::with_baseline(SERVER, Settings::default());
    world.run(10_000, 500, |number, server| Flood::Ntp.frame(number, server));
    assert_eq!(world.findings.len(), 1);
    let rate = world.detector.known_floods().next().unwrap().1.rate;
    assert!((95_000.0..105_000.0).contains(&rate.packets_per_second), "{rate:?}");
    world.run(500, 500, |number, server| Flood::Syn.frame(number, server));
    assert!(world.dropped(|number, server| Flood::Syn.frame(number, server)) >= 0.95);
}

#[test]
fn a_reflection_flood_that_is_older_than_the_detector_is_found() {
    let mut world = World::new(SERVER, Settings::default());
    world.run(10_000, 500, |number, server| Flood::Memcached.frame(number, server));
    assert!(world.dropped(|number, server| Flood::Memcached.frame(number, server)) >= 0.95);
    assert_eq!((world.findings.len(), world.clients_dropped()), (1, 0.0));
}

#[test]
fn traffic_that_is_above_the_threshold_from_the_start_is_usual() {
    let mut world = World::new(SERVER, Settings::default());
    world.run(20_000, 360, |number, server| clients::frame(number, CLIENTS, server));
    assert_eq!(world.findings.len(), 0);
}

#[test]
fn a_new_detector_takes_a_few_large_replies_to_a_busy_host_for_ordinary_traffic() {
    let mut world = World::new(SERVER, Settings::default());
    world.run(10_000, 360, |number, server| match number % 20 {
        0 => Flood::Memcached.frame(number, server),
        _ => clients::frame(number, CLIENTS, server),
    });
    assert_eq!(world.findings.len(), 0);
}

#[test]
fn the_baseline_grows_during_a_mitigation() {
    let mut world = World::new(SERVER, Settings::default());
    world.run(20_000, 500, |number, server| Flood::Memcached.frame(number, server));
    assert_eq!(world.settings.known.len(), 1);
    assert!(world.detector.baseline_samples() > 2_000, "{}", world.detector.baseline_samples());
}

#[test]
fn samples_that_arrive_during_the_analysis_do_not_enter_the_baseline() {
    let mut world = World::with_baseline(SERVER, Settings::default());
    let ntp = |number, server| Flood::Ntp.frame(number, server);
    let send = |world: &mut World, now| {
        for frame in (0..500).map(|number| ntp(scattered(number), world.server)) {
            Sampled::of(frame, Reaction::Unanswered).send(&mut world.detector, now);
        }
    };
    send(&mut world, 20_000);
    let Finding { target, patterns, .. } = world.detector.tick(20_100).pop().unwrap().analyse().unwrap();
    send(&mut world, 20_150);
    let known = vec![KnownFlood {
        name: "first".to_owned(),
        target,
        patterns,
        sole_witness: None,
        kind: RuleKind::Mined,
    }];
    world.detector.configure(Settings { known, ..Settings::default() });
    world.now = 20_150;
    world.run(5_000, 0, ntp);

    world.detector.configure(Settings::default());
    world.run(500, 500, ntp);
    assert!(world.dropped(ntp) >= 0.95, "the same flood gets no pattern when it returns");
}

#[test]
fn exempt_sources_do_not_keep_a_mitigation_alive() {
    let mut world = World::with_baseline(SERVER, Settings::default());
    let ntp = |number, server| Flood::Ntp.frame(number, server);
    world.run(1_000, 500, ntp);
    world.settings.never_drop = vec![Arc::new(AddressSet::collect([net("100.64.0.0/10")]))];
    world.detector.configure(world.settings.clone());
    world.run(5_000, 500, ntp);
    assert!(world.detector.known_floods().all(|(_, flood)| flood.rate.packets_per_second < 10.0));
    let (_, last) = world.findings.last().unwrap();
    assert!(
        last.remainder.as_ref().unwrap().starts_with("the flood comes from neverDrop addresses. 100% of")
    );
}

#[test]
fn a_flood_with_too_few_samples_is_reported() {
    let mut detector = Detector::new(Settings::default(), Capacity::FLEET, 0);
    let finding = (0..100).find_map(|tick| {
        let frame = Flood::Ntp.frame(tick as u64, SERVER.parse().unwrap());
        let rate = if tick < 50 { 1 } else { 10_000 };
        let sample = Sample { rate, ..Sample::default() };
        Sampled { sample, ..Sampled::of(frame, Reaction::Unknown) }.send(&mut detector, tick * TICK_MS);
        detector.tick((tick + 1) * TICK_MS).pop()?.analyse()
    });
    assert!(finding.unwrap().remainder.unwrap().starts_with("too few samples"));
}

#[test]
fn never_drop_sources_get_no_pattern_and_cluster_sources_no_finding() {
    let sources = AddressSet::collect([net("100.64.0.0/10")]);
    let never_drop = vec![Arc::new(sources.clone())];
    let mut world = World::with_baseline(SERVER, Settings { never_drop, ..Settings::default() });
    world.run(3_000, 500, |number, server| Flood::Ntp.frame(number, server));
    assert!(world.settings.known.is_empty());
    assert!(
        world.findings[0]
            .1
            .remainder
            .as_ref()
            .unwrap()
            .starts_with("the flood comes from neverDrop addresses. 100% of")
    );

    let mut world =
        World::with_baseline(SERVER, Settings { cluster: Arc::new(sources), ..Settings::default() });
    world.run(3_000, 500, |number, server| Flood::Gre.frame(number, server));
    assert_eq!(world.findings.len(), 0);
}

#[test]
fn only_targets_are_protected() {
    let mut world = World::with_baseline(
        SERVER,
        Settings { targets: vec![net("203.0.113.64/26")], ..Settings::default() },
    );
    world.run(3_000, 2_000, |number, server| Flood::Carpet.frame(number, server));
    let targets: Vec<_> = world.findings.iter().map(|(_, finding)| finding.target).collect();
    assert_eq!(targets, [net("203.0.113.64/26")]);
}

#[test]
fn a_quiet_hour_produces_no_finding() {
    let mut world = World::new(SERVER, Settings::default());
    for minute in 0..60 {
        // The load drifts between one and two times the usual, with a little of what a flood would send.
        world.run(60_000, minute % 40, |number, server| match number % 50 {
            0 => Flood::Ntp.frame(number, server),
            _ => clients::frame(number, CLIENTS, server),
        });
    }
    assert_eq!(world.findings.len(), 0);
}
