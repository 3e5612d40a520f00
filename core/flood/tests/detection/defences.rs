//! Tests that slow or wide floods are found, and that mined rules stay within the defences.

use std::net::{IpAddr, Ipv4Addr};

use sluice_flood::detect::{Fate, Reaction, Sample, Settings};
use sluice_frames::floods::Flood;
use sluice_frames::{clients, patched};
use sluice_policy::Defence;

use super::world::{SERVER, Sampled, World, net};

/// The packet with this position in a client's visit, from forged sources.
pub fn imitation(position: u64, reaction: Reaction) -> impl Fn(u64, IpAddr) -> Sampled {
    move |number, server| Sampled::of(clients::frame(number << 3 | position, 1 << 20, server), reaction)
}

fn defences(world: &World) -> Vec<Defence> {
    world
        .settings
        .known
        .iter()
        .flat_map(|flood| &flood.patterns)
        .filter_map(|pattern| pattern.defence())
        .collect()
}

#[test]
fn a_ramp_of_ten_minutes_is_found() {
    let mut world = World::with_baseline(SERVER, Settings::default());
    for samples in 1..=300 {
        if world.settings.known.is_empty() {
            world.run_with(2_000, samples, |number, server| {
                Sampled::of(Flood::Ntp.frame(number, server), Reaction::Rejected)
            });
        }
    }
    assert!(world.dropped(|number, server| Flood::Ntp.frame(number, server)) >= 0.95);
}

#[test]
fn a_flood_that_is_spread_over_all_targets_is_found() {
    let mut world = World::with_baseline(
        SERVER,
        Settings { targets: vec![net("203.0.112.0/20")], ..Settings::default() },
    );
    let spread = |number: u64, _| {
        let host = Ipv4Addr::new(203, 0, 112 + (number >> 8) as u8 % 16, number as u8);
        Flood::Ntp.frame(number, host.into())
    };
    world.run(1_000, 500, spread);
    assert_eq!(world.findings[0].1.target, net("203.0.112.0/20"));
    assert!(world.dropped(spread) >= 0.95);
}

/// The same from this address, with random ports.
pub fn from(source: [u8; 4], sampled: Sampled) -> Sampled {
    Sampled { frame: patched(sampled.frame, 26, &source), ..sampled }
}

fn is_dropped(world: &World, traffic: impl Fn(u64, IpAddr) -> Sampled) -> bool {
    world.dropped(|number, server| traffic(number, server).frame) > 0.95
}

#[test]
fn probes_do_not_prevent_a_pattern_and_their_senders_are_spared() {
    let gre = |number, server| Sampled::of(Flood::Gre.frame(number, server), Reaction::Unanswered);
    let probe = |number, server| from([192, 0, 2, 1], gre(number, server));
    let mut world = World::with_baseline(SERVER, Settings::default());
    world.run_with(100, 1, probe);
    world.run_with(5_000, 0, probe);
    world.run_with(1_000, 500, gre);
    assert!(is_dropped(&world, gre));
    assert_eq!(world.dropped(|number, server| probe(number, server).frame), 0.0);
}

#[test]
fn junk_at_a_served_port_admits_retries_beside_another_vector() {
    let mut world = World::with_baseline(SERVER, Settings::default());
    let vectors = [Flood::RandomUdp, Flood::Gre];
    world.run(2_000, 500, |number, server| vectors[number as usize % 2].frame(number, server));
    for vector in vectors {
        assert!(world.dropped(|number, server| vector.frame(number, server)) > 0.95, "{vector:?}");
    }
    assert_eq!(defences(&world), [Defence::UnrequestedUdp]);
}

#[test]
fn the_retry_test_is_lifted_by_a_crowd_and_not_by_the_clients_between_two_pulses() {
    let sent = |reaction| move |number, server| Sampled::of(Flood::RandomUdp.frame(number, server), reaction);
    let (junk, client) = (sent(Reaction::Unanswered), sent(Reaction::Answered));
    let is_lifted = |world: &World| world.detector.known_floods().next().unwrap().1.mistake.is_some();
    let mut world = World::with_baseline(SERVER, Settings::default());
    world.run_with(1_500, 500, junk);
    for tick in 0..100 {
        // The rule drops the start of the next pulse, and its trickle has no reactions yet.
        let dropped = |number, server| {
            let sampled = junk(number, server);
            Sampled { sample: Sample { fate: Fate::Dropped, ..sampled.sample }, ..sampled }
        };
        if tick < 97 {
            world.run_with(100, 2, client)
        } else {
            world.run_with(100, 500, dropped)
        }
        assert!(!is_lifted(&world), "after {tick} ticks");
    }
    world.run_with(5_000, 500, client);
    assert!(is_lifted(&world));
}

mod slow {
    use super::*;

    #[test]
    fn a_flood_without_a_rule_does_not_become_usual() {
        let mut world = World::with_baseline(
            SERVER,
            Settings { disabled_defences: vec![Defence::SynChallenge], ..Settings::default() },
        );
        let thin = |number, server| {
            let sampled = imitation(0, Reaction::Answered)(number, server);
            Sampled { sample: Sample { rate: 5_000, ..sampled.sample }, ..sampled }
        };
        world.run_with(400_000, 1, thin);
        assert!(world.findings.last().is_some_and(|(at, _)| world.now - at < 1_000));
    }
}
