//! Tests senders that are new, late or alone.

use sluice_flood::detect::{Capacity, Detector, Reaction, Sample, Sender, Settings, Witness};
use sluice_frames::floods::Flood;

use super::world::{SERVER, Sampled, World};

fn from(sender: &'static str, frame: Vec<u8>) -> Sampled {
    Sampled { sender, ..Sampled::of(frame, Reaction::Unanswered) }
}

/// Makes idle senders known.
fn introduce(world: &mut World, names: &[&str]) {
    for name in names {
        world.detector.observe(
            &Sender { name: (*name).into(), is_switch: name.starts_with("switch") },
            &[],
            world.now,
        );
    }
    world.run(4_000, 0, |_, _| unreachable!());
}

#[test]
fn the_steady_traffic_of_a_node_that_connects_late_is_usual() {
    let mut world = World::with_baseline(SERVER, Settings::default());
    world.run_with(10_000, 500, |number, server| from("late", Flood::RandomUdp.frame(number, server)));
    assert_eq!(world.findings.len(), 0);
}

#[test]
fn the_first_traffic_of_an_idle_node_can_be_a_flood() {
    let mut world = World::with_baseline(SERVER, Settings::default());
    introduce(&mut world, &["idle"]);
    world.run_with(500, 500, |number, server| from("idle", Flood::RandomUdp.frame(number, server)));
    assert_eq!(world.settings.known.len(), 1);
}

#[test]
fn a_new_leader_keeps_the_usual_rate_through_a_lull() {
    let busy = |number, server| Flood::RandomUdp.frame(number, server);
    let mut world = World::new(SERVER, Settings::default());
    world.run(10_000, 200, busy);
    let usual = world.detector.usual_rates();
    for (inherited, is_found) in [(&usual[..], false), (&[], true)] {
        let mut next = World::new(SERVER, Settings::default());
        next.detector = Detector::new(Settings::default(), Capacity::FLEET, 0).inheriting(inherited);
        next.run(20_000, 0, busy);
        next.run(3_000, 200, busy);
        assert_eq!(!next.findings.is_empty(), is_found);
    }
}

#[test]
fn a_backlog_does_not_raise_the_rate() {
    let mut world = World::with_baseline(SERVER, Settings::default());
    let ntp = |number, server| Flood::Ntp.frame(number, server);
    world.run(2_000, 500, ntp);
    world.now += 4_000;
    world.detector.tick(world.now);
    for (number, late_ms) in (0..20_000).map(|number| (number, 4_000 - number as u32 / 5)) {
        let on_time = from("edge", ntp(number, world.server));
        Sampled { sample: Sample { late_ms, ..on_time.sample }, ..on_time }
            .send(&mut world.detector, world.now);
    }
    world.detector.tick(world.now + 100);
    let rate = world.detector.known_floods().next().unwrap().1.rate.packets_per_second;
    assert!((80_000.0..120_000.0).contains(&rate), "{rate}");
}

#[test]
fn a_flood_has_a_sole_witness_until_another_sees_it() {
    for (senders, sole) in [
        (["a", "a"], Some(Witness::Node("a".into()))),
        (["switch/1", "switch/2"], Some(Witness::Switches)),
        (["a", "switch/1"], None),
    ] {
        let mut world = World::with_baseline(SERVER, Settings::default());
        introduce(&mut world, &senders);
        world.run_with(1_000, 500, |number, server| {
            from(senders[number as usize % 2], Flood::Ntp.frame(number, server))
        });
        assert_eq!(world.findings[0].1.sole_witness, sole);
        let is_confirmed = |world: &World| world.detector.known_floods().all(|(_, flood)| flood.is_confirmed);
        assert_eq!(is_confirmed(&world), sole.is_none());
        world.run(1_000, 20, |number, server| Flood::Ntp.frame(number, server));
        assert!(is_confirmed(&world));
    }
}
