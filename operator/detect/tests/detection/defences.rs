//! Tests that floods without a pattern get a defence, and that slow or wide floods are found.

use std::net::{IpAddr, Ipv4Addr};

use sluice_detect::{Reaction, Settings};
use sluice_frames::clients;
use sluice_frames::floods::Flood;
use sluice_policy::Defence;

use crate::world::{SERVER, Sampled, World, net};

/// The packet with this position in a client's visit, from forged sources.
fn imitation(position: u64, reaction: Reaction) -> impl Fn(u64, IpAddr) -> Sampled {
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
fn each_imitation_of_clients_gets_its_defence_within_a_second_and_a_half_unless_that_is_off() {
    for (position, reaction, defence) in [
        (0, Reaction::Answered, Defence::SynChallenge),
        (1, Reaction::Rejected, Defence::OutOfStateTcp),
        (1, Reaction::Unanswered, Defence::OutOfStateTcp),
        (7, Reaction::Unanswered, Defence::UnrequestedUdp),
    ] {
        let mut world = World::with_baseline(SERVER, Settings::default());
        world.run_with(1_500, 500, imitation(position, reaction));
        assert_eq!(
            defences(&world),
            [defence],
            "{reaction:?}: {:?}",
            world.findings.first().map(|(_, found)| &found.remainder)
        );

        let mut world = World::with_baseline(
            SERVER,
            Settings { disabled_defences: vec![defence], ..Settings::default() },
        );
        world.run_with(3_000, 500, imitation(position, reaction));
        assert!(world.settings.known.is_empty() && !world.findings.is_empty(), "{defence:?}");
    }
}

#[test]
fn packets_that_are_answered_or_lack_evidence_get_no_defence() {
    for (position, reaction) in
        [(7, Reaction::Answered), (0, Reaction::Rejected), (0, Reaction::Unknown), (1, Reaction::Unknown)]
    {
        let mut world = World::with_baseline(SERVER, Settings::default());
        world.run_with(3_000, 500, imitation(position, reaction));
        assert!(world.settings.known.is_empty(), "{position}, {reaction:?}");
    }
}

#[test]
fn clients_alone_do_not_keep_a_challenge_alive() {
    let mut world = World::with_baseline(SERVER, Settings::default());
    world.run_with(1_500, 500, imitation(0, Reaction::Answered));
    world.run_with(3_000, 200, |number, server| {
        imitation(0, if number % 2 == 0 { Reaction::Accepted } else { Reaction::Unanswered })(number, server)
    });
    let (_, report) = world.detector.known_floods().next().unwrap();
    assert!(report.rate.packets_per_second < 4_000.0 && report.mistake.is_none(), "{report:?}");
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
