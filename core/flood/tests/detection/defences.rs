//! Tests that floods without a pattern get a defence, and that slow or wide floods are found.

use std::net::{IpAddr, Ipv4Addr};

use sluice_flood::detect::{Fate, Reaction, Sample, Settings};
use sluice_frames::floods::Flood;
use sluice_frames::{clients, patched};
use sluice_policy::Defence;

use super::world::{SERVER, Sampled, World, net};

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

/// The same from this address, with random ports.
fn from(source: [u8; 4], sampled: Sampled) -> Sampled {
    Sampled { frame: patched(sampled.frame, 26, &source), ..sampled }
}

fn is_dropped(world: &World, traffic: impl Fn(u64, IpAddr) -> Sampled) -> bool {
    world.dropped(|number, server| traffic(number, server).frame) > 0.95
}

#[test]
fn few_sources_are_banned_unless_they_are_clients_or_may_be_new_resolvers() {
    let few = |reaction, is_fixed: bool| {
        move |number: u64, server| {
            let sampled = from(
                [192, 0, 2, (number >> 8) as u8 % 5],
                imitation(7, reaction)(if is_fixed { 0 } else { number }, server),
            );
            Sampled {
                frame: patched(
                    patched(sampled.frame, 18, &(number as u16).to_be_bytes()),
                    34,
                    &(number as u16 | 0x8000).to_be_bytes(),
                ),
                ..sampled
            }
        }
    };
    for (reaction, is_fixed, are_clients, is_banned) in [
        (Reaction::Unanswered, false, false, true),
        (Reaction::Answered, true, false, true),
        (Reaction::Answered, false, false, false),
        (Reaction::Unanswered, false, true, false),
    ] {
        let mut world = World::with_baseline(SERVER, Settings::default());
        world.run_with(8_000, are_clients.into(), few(Reaction::Answered, false));
        world.run_with(1_500, 500, few(reaction, is_fixed));
        assert_eq!(defences(&world) == [Defence::HeavySources], is_banned, "{reaction:?}, {is_fixed}");
        assert!(
            !is_banned || (is_dropped(&world, few(reaction, is_fixed)) && world.clients_dropped() == 0.0)
        );
    }
}

#[test]
fn a_flood_that_is_older_than_the_detector_gets_its_defence() {
    for (position, reaction) in [(0, Reaction::Answered), (1, Reaction::Rejected), (7, Reaction::Rejected)] {
        let mut world = World::new(SERVER, Settings::default());
        world.run_with(2_000, 500, imitation(position, reaction));
        assert_eq!(defences(&world).len(), 1, "{position}");
    }
}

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

#[test]
fn junk_that_ramps_up_at_a_service_does_not_spoil_the_baseline() {
    let (mut world, junk) =
        (World::with_baseline(SERVER, Settings::default()), imitation(7, Reaction::Unanswered));
    (1..=150).for_each(|samples| world.run_with(400, samples, &junk));
    assert!(is_dropped(&world, &junk));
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
fn queries_that_a_slow_resolver_has_not_answered_yet_get_no_defence() {
    let mut world = World::with_baseline(SERVER, Settings::default());
    world.run_with(1_500, 500, imitation(6, Reaction::Unanswered));
    world.run_with(3_000, 500, imitation(6, Reaction::Answered));
    assert!(world.settings.known.is_empty(), "{:?}", world.settings.known);
}

#[test]
fn a_challenge_spares_a_busy_proxy_until_the_flood_forges_its_address() {
    let proxy = |reaction| move |number, server| from([192, 0, 2, 1], imitation(0, reaction)(number, server));
    let mut world = World::with_baseline(SERVER, Settings::default());
    world.run_with(10_000, 5, proxy(Reaction::Accepted));
    world.run_with(1_500, 500, imitation(0, Reaction::Answered));
    assert!(defences(&world).len() == 1 && !is_dropped(&world, proxy(Reaction::Accepted)));
    world.run_with(1_500, 500, proxy(Reaction::Answered));
    assert!(is_dropped(&world, proxy(Reaction::Answered)));
}

fn regulars(world: &World) -> Vec<IpAddr> {
    let (_, report) = world.detector.known_floods().next().unwrap();
    assert_eq!(report.mistake, None);
    report.regulars
}

#[test]
fn a_new_proxy_is_found_unless_the_flood_forges_its_address() {
    for (forged, is_found) in [([192, 0, 2, 1], false), ([192, 0, 2, 2], true)] {
        let mut world = World::with_baseline(SERVER, Settings::default());
        world.run_with(1_500, 500, imitation(0, Reaction::Answered));
        world.run_with(2_000, 100, |number, server| match number % 50 {
            0 => from([192, 0, 2, 1], imitation(0, Reaction::Accepted)(number, server)),
            _ => from(forged, imitation(0, Reaction::Unanswered)(number, server)),
        });
        assert_eq!(regulars(&world), Vec::from_iter(is_found.then_some(IpAddr::from([192, 0, 2, 1]))));
    }
}

#[test]
fn a_new_stream_is_found_among_a_flood_at_random_ports() {
    let to_port = |port: u16, sampled: Sampled| Sampled {
        frame: patched(sampled.frame, 36, &port.to_be_bytes()),
        ..sampled
    };
    let junk = |number: u64, server| {
        to_port((number >> 9) as u16, imitation(7, Reaction::Unanswered)(number, server))
    };
    let mut world = World::with_baseline(SERVER, Settings::default());
    world.run_with(1_500, 500, junk);
    world.run_with(3_000, 500, |number, server| match number % 500 {
        0 => to_port(5004, from([192, 0, 2, 1], junk(number, server))),
        _ => junk(number, server),
    });
    assert_eq!(regulars(&world), [IpAddr::from([192, 0, 2, 1])]);
}

#[test]
fn the_vectors_of_one_flood_get_their_defences_in_quick_succession() {
    let mut world = World::with_baseline(SERVER, Settings::default());
    let vectors = [(0, Reaction::Answered), (1, Reaction::Rejected), (7, Reaction::Unanswered)];
    world.run_with(1_400, 450, |number, server| {
        let (position, reaction) = vectors[number as usize % 3];
        imitation(position, reaction)(number, server)
    });
    assert_eq!(defences(&world).len(), 3);
}

#[test]
fn the_resets_of_forged_hosts_do_not_hide_a_syn_flood() {
    let mut world = World::with_baseline(SERVER, Settings::default());
    world.run_with(1_500, 1_000, |number, server| match number % 2 {
        0 => imitation(0, Reaction::Answered)(number, server),
        _ => {
            Sampled::of(patched(clients::frame(number << 3 | 1, 1 << 20, server), 47, &[4]), Reaction::Wanted)
        }
    });
    assert_eq!(defences(&world), [Defence::SynChallenge]);
}

#[test]
fn a_flood_at_the_failsafe_gets_a_defence_instead_of_a_pattern() {
    let mut world = World::with_baseline(SERVER, Settings::default());
    world.run_with(1_500, 500, |number, server| {
        let sampled = Sampled::of(Flood::Syn.frame(number, server), Reaction::Rejected);
        Sampled { sample: Sample { fate: Fate::Failsafe, ..sampled.sample }, ..sampled }
    });
    assert_eq!((defences(&world), world.settings.known.len()), (vec![Defence::SynChallenge], 1));
    assert!(!world.detector.known_floods().next().unwrap().1.is_overridden);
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
    let (junk, client) = (imitation(7, Reaction::Unanswered), imitation(7, Reaction::Answered));
    let is_lifted = |world: &World| world.detector.known_floods().next().unwrap().1.mistake.is_some();
    let mut world = World::with_baseline(SERVER, Settings::default());
    world.run_with(1_500, 500, &junk);
    for tick in 0..100 {
        // The rule drops the start of the next pulse, and its trickle has no reactions yet.
        let dropped = |number, server| {
            let sampled = junk(number, server);
            Sampled { sample: Sample { fate: Fate::Dropped, ..sampled.sample }, ..sampled }
        };
        if tick < 97 {
            world.run_with(100, 2, &client)
        } else {
            world.run_with(100, 500, dropped)
        }
        assert!(!is_lifted(&world), "after {tick} ticks");
    }
    world.run_with(5_000, 500, &client);
    assert!(is_lifted(&world));
}
