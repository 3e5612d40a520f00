//! Tests senders that are new, late or alone.

use sluice_flood::detect::{Capacity, Detector, Reaction, Sample, Sender, Settings, Witness};
use sluice_frames::floods::Flood;
use sluice_frames::{Ipv4, clients, udp_of};

use super::world::{CLIENTS, SERVER, Sampled, TICK_MS, World, scattered};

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
fn an_idle_past_hides_no_flood() {
    let mut world = World::new(SERVER, Settings::default());
    let server = world.server;
    let mut number = 0;
    let mut run = |ticks: u32, samples_per_tick: u32, sampled: &dyn Fn(u64) -> Sampled| {
        let mut findings = Vec::new();
        for _ in 0..ticks {
            world.detector.observe(&Sender { name: "edge".into(), is_switch: false }, &[], world.now);
            for _ in 0..samples_per_tick {
                number += 1;
                sampled(scattered(number)).send(&mut world.detector, world.now);
            }
            world.now += TICK_MS;
            findings
                .extend(world.detector.tick(world.now).into_iter().filter_map(|suspect| suspect.analyse()));
        }
        findings
    };
    let junk = |number: u64| {
        let source = (0x6440_0000 + (number % (1 << 22)) as u32).into();
        let datagram = udp_of(1_024 + (number % 60_000) as u16, 4444, 204);
        from(
            "edge",
            Ipv4 { source, destination: SERVER.parse().unwrap(), ..Ipv4::default() }.frame(17, &datagram),
        )
    };

    run(200, 0, &junk);
    run(90, 40, &|number| Sampled::of(clients::frame(number, CLIENTS, server), Reaction::Answered));
    let findings = run(30, 400, &junk);
    let remainder = findings.last().map(|last| &last.remainder);
    assert!(findings.iter().any(|finding| !finding.patterns.is_empty()), "{remainder:?}");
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
