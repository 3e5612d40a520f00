//! Tests which floods get FlowSpec rules.

use std::net::IpAddr;

use sluice_flood::detect::{Fate, Reaction, Settings};
use sluice_flood::mine::Packet;
use sluice_frames::clients;
use sluice_frames::floods::Flood::{self, *};

use super::world::{SERVER, SERVER6, Sampled, World};

fn flooded(flood: Flood, server: &str) -> World {
    let mut world = World::with_baseline(server, Settings::default());
    world.run(500, 500, |number, server| flood.frame(number, server));
    assert!(!world.settings.known.is_empty());
    world
}

/// Returns how many of 1,000 unseen frames a router would drop.
fn dropped_upstream(world: &World, frame: impl Fn(u64, IpAddr) -> Vec<u8>) -> usize {
    let rules: Vec<_> =
        world.detector.known_floods().flat_map(|(_, report)| report.flow_spec).flatten().flatten().collect();
    let frames = (1 << 50..(1 << 50) + 1_000).map(|number| frame(number, world.server));
    let packets = frames.map(|frame| Packet::parse(&frame, frame.len() as u32).unwrap());
    packets.filter(|packet| rules.iter().any(|rule| packet.is_dropped_by(rule))).count()
}

#[test]
fn volumetric_floods_get_rules_that_match_no_client() {
    let floods = [Ntp, DnsFragments, Ssdp, Memcached, Gre, Carpet, RandomUdp].map(|flood| (flood, SERVER));
    for (flood, server) in floods.into_iter().chain([(Ntp, SERVER6)]) {
        let world = flooded(flood, server);
        let mut patterns = world.settings.known.iter().flat_map(|known| &known.patterns);
        assert_eq!(patterns.all(|pattern| pattern.is_unmistakable()), flood != RandomUdp, "{flood:?}");
        let reports: Vec<_> = world.detector.known_floods().collect();
        assert!(
            dropped_upstream(&world, |number, server| flood.frame(number, server)) >= 950,
            "{flood:?}: {reports:?}"
        );
        assert_eq!(
            dropped_upstream(&world, |number, server| clients::frame(number, 1 << 20, server)),
            0,
            "{flood:?}"
        );
    }
}

#[test]
fn floods_with_the_headers_of_clients_stay_on_the_nodes() {
    for flood in [SynFromTool, RandomSubdomains, Ack] {
        assert_eq!(
            dropped_upstream(&flooded(flood, SERVER), |number, server| flood.frame(number, server)),
            0,
            "{flood:?}"
        );
    }
}

#[test]
fn one_wanted_sample_rejects_a_rule() {
    let mut world = flooded(Memcached, SERVER);
    Sampled::of(Memcached.frame(1, world.server), Reaction::Wanted).send(&mut world.detector, world.now);
    world.detector.configure(world.settings.clone());
    assert_eq!(dropped_upstream(&world, |number, server| Memcached.frame(number, server)), 0);
}

#[test]
fn dropped_packets_count_only_where_they_have_crossed_a_guarded_uplink() {
    for (guards_uplink, sender, is_found) in
        [(false, "edge", false), (true, "edge", true), (true, "switch", false)]
    {
        let mut world = World::with_baseline(SERVER, Settings { guards_uplink, ..Settings::default() });
        world.run_with(500, 500, |number, server| {
            let mut sampled =
                Sampled { sender, ..Sampled::of(Ntp.frame(number, server), Reaction::Rejected) };
            sampled.sample.fate = Fate::Dropped;
            sampled
        });
        assert_eq!(!world.findings.is_empty(), is_found, "{sender}");
    }
}

#[test]
fn a_wanted_flow_of_small_packets_rejects_a_rule_for_large_ones_at_its_port() {
    let mut world = flooded(RandomUdp, SERVER);
    assert!(!world.settings.known[0].patterns[0].is_unmistakable());
    for number in 0..8 {
        Sampled::of(clients::frame(number, 1, world.server), Reaction::Wanted)
            .send(&mut world.detector, world.now);
    }
    assert_eq!(dropped_upstream(&world, |number, server| RandomUdp.frame(number, server)), 0);
}
