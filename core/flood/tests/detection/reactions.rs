//! Tests that the node's reaction to its traffic decides what gets a rule, and when a rule is wrong.

use std::net::IpAddr;

use sluice_flood::detect::{Fate, Mistake, Reaction, Sample, Settings};
use sluice_frames::floods::Flood;
use sluice_frames::{clients, patched};

use super::world::{CLIENT_SAMPLES, SERVER, Sampled, World, client};

fn world() -> World {
    World::with_baseline(SERVER, Settings::default())
}

fn flood(kind: Flood, reaction: Reaction) -> impl Fn(u64, IpAddr) -> Sampled {
    move |number, server| Sampled::of(kind.frame(number, server), reaction)
}

/// Large datagrams with a fixed start from this many sockets, to a port that no client uses.
fn streams(sockets: u64, reaction: Reaction) -> impl Fn(u64, IpAddr) -> Sampled {
    move |number, server| {
        // The numbers alone would visit every socket before they repeat one.
        let number = number.wrapping_mul(number) >> 20;
        Sampled::of(
            patched(Flood::RandomUdp.frame(number % sockets, server), 36, &514u16.to_be_bytes()),
            reaction,
        )
    }
}

fn mistake(world: &World) -> Option<Mistake> {
    world.detector.known_floods().next().unwrap().1.mistake
}

#[test]
fn wanted_traffic_is_no_finding_even_if_it_looks_like_a_flood() {
    for kind in [Flood::Memcached, Flood::DnsFragments, Flood::Gre, Flood::RandomUdp, Flood::Ack] {
        let mut world = world();
        world.run_with(4_000, 500, flood(kind, Reaction::Wanted));
        assert_eq!(world.findings.len(), 0, "{kind:?}");
    }
}

#[test]
fn a_flash_crowd_is_no_finding_even_if_its_handshakes_are_slow() {
    let mut world = world();
    world.run_with(6_000, 30 * CLIENT_SAMPLES, |number, server| match client(number, 1 << 20, server) {
        syn if syn.sample.reaction == Reaction::Accepted => Sampled::of(syn.frame, Reaction::Answered),
        other => other,
    });
    assert_eq!(world.findings.len(), 0);
}

#[test]
fn answered_packets_get_a_rule_only_for_the_traits_of_a_tool() {
    use Flood::*;
    for (kind, has_rule) in [(Syn, true), (SynFromTool, true), (RandomSubdomains, true), (RandomUdp, false)] {
        let mut world = world();
        world.run_with(3_000, 500, flood(kind, Reaction::Answered));
        assert_eq!(world.findings.len(), usize::from(has_rule), "{kind:?}");
        assert!(!has_rule || mistake(&world).is_none(), "{kind:?}");
    }
}

#[test]
fn the_syn_of_linux_is_reported_and_never_banned() {
    for reaction in [Reaction::Answered, Reaction::Unanswered, Reaction::Rejected] {
        let settings =
            Settings { disabled_defences: vec![sluice_policy::Defence::SynChallenge], ..Settings::default() };
        let mut world = World::with_baseline(SERVER, settings);
        let syn = |number: u64, server| {
            patched(clients::frame(number << 3, 1 << 20, server), 36, &8883u16.to_be_bytes())
        };
        world.run_with(3_000, 500, |number, server| Sampled::of(syn(number, server), reaction));
        assert!(world.settings.known.is_empty(), "{reaction:?}: {:?}", world.settings.known);
        assert!(world.findings.first().is_some_and(|(at, _)| *at >= 22_000), "{reaction:?}");
    }
}

#[test]
fn without_reactions_only_reflection_and_abnormal_packets_get_a_rule() {
    for (kind, has_rule) in [(Flood::Ntp, true), (Flood::Syn, true), (Flood::RandomUdp, false)] {
        let mut world = world();
        world.run_with(3_000, 500, flood(kind, Reaction::Unknown));
        assert_eq!(world.settings.known.len(), usize::from(has_rule), "{kind:?}");
        let reason = world.findings[0].1.remainder.clone().unwrap_or_default();
        assert!(has_rule || reason.contains("nothing shows whether they are wanted"), "{reason}");
    }
}

#[test]
fn lasting_flows_get_a_rule_only_if_the_node_rejects_them() {
    for sockets in [1, 600, 5_000] {
        for (reaction, has_rule) in [(Reaction::Unanswered, false), (Reaction::Rejected, true)] {
            // A pattern for a closed port is only for routers. The nodes have their own rule.
            let mut world =
                World::with_baseline(SERVER, Settings { guards_uplink: true, ..Settings::default() });
            world.run_with(2_000, 500, streams(sockets, reaction));
            assert_eq!(!world.settings.known.is_empty(), has_rule, "{sockets} sockets, {reaction:?}");
        }
    }
}

#[test]
fn silence_is_no_evidence_at_an_address_that_never_answers() {
    let mut world = world();
    let forwarded = "198.51.100.77".parse().unwrap();
    world.run_with(3_000, 500, |number, _| flood(Flood::RandomUdp, Reaction::Unanswered)(number, forwarded));
    assert!(world.settings.known.is_empty(), "{:?}", world.settings.known);
    let reason = world.findings[0].1.remainder.clone().unwrap();
    assert!(
        reason.contains("any answer from their destination. 100% of the unwanted packets are UDP to port"),
        "{reason}"
    );
}

#[test]
fn lasting_connections_to_a_port_without_visible_answers_get_no_rule() {
    let mut world = world();
    world.run_with(3_000, 500, |number, server| {
        let frame = patched(Flood::Ack.frame(number % 1_500, server), 36, &8080u16.to_be_bytes());
        Sampled::of(patched(frame, 38, &(number as u32).to_be_bytes()), Reaction::Unanswered)
    });
    assert!(world.settings.known.is_empty(), "{:?}", world.settings.known);
}

#[test]
fn a_burst_from_a_known_one_way_sender_is_no_finding() {
    let mut world = world();
    world.run_with(5_000, 1, streams(1, Reaction::Unanswered));
    world.run_with(5_000, 500, streams(1, Reaction::Unanswered));
    assert_eq!(world.findings.len(), 0);
}

#[test]
fn a_rule_is_wrong_once_the_node_accepts_the_packets_that_get_through() {
    // The rule for UDP admits retries, so a few clients are what it expects.
    for (kind, admits_clients) in [(Flood::Gre, false), (Flood::RandomUdp, true)] {
        let mut world = world();
        world.run_with(1_000, 500, flood(kind, Reaction::Unanswered));
        world.run_with(1_000, 500, flood(kind, Reaction::Wanted));
        assert_eq!(mistake(&world), None, "wanted flows are spared, so they do not make a rule wrong");
        world.run_with(2_000, 5, flood(kind, Reaction::Answered));
        assert_eq!(mistake(&world), (!admits_clients).then_some(Mistake::Accepted), "{kind:?}");
        world.run_with(2_000, 500, flood(kind, Reaction::Answered));
        assert_eq!(mistake(&world), Some(Mistake::Accepted), "{kind:?}");
    }
}

#[test]
fn a_rule_is_wrong_once_a_closed_port_receives_its_packets() {
    let mut world = world();
    world.run_with(1_000, 500, streams(1, Reaction::Rejected));
    assert_eq!(mistake(&world), None);
    world.run_with(700, 5, streams(1, Reaction::Unanswered));
    assert_eq!(mistake(&world), Some(Mistake::NoLongerRejected));
}

#[test]
fn a_rule_matches_no_packet_of_the_whole_baseline() {
    let mut world = world();
    world.run_with(100, 1, flood(Flood::Gre, Reaction::Answered));
    world.run_with(120_000, 0, |_, _| unreachable!());
    world.run_with(1_000, 500, flood(Flood::Gre, Reaction::Unanswered));
    world.run_with(1_000, 500, flood(Flood::Ntp, Reaction::Unanswered));
    let rare =
        Flood::Gre.frame(super::world::scattered(200 * CLIENT_SAMPLES + CLIENT_SAMPLES + 1), world.server);
    assert_eq!(world.dropped(|_, _| rare.clone()), 0.0);
    let pattern = world.settings.known.last().unwrap().patterns.last().unwrap();
    assert!(pattern.evidence().baseline_samples > 40_000, "{:?}", pattern.evidence());
}

#[test]
fn a_backends_samples_stand_for_its_load_balancers() {
    let both = |reaction| {
        move |number: u64, server| {
            let Sampled { frame, sample, sender } = flood(Flood::RandomUdp, reaction)(number, server);
            let at_balancer = Sample { fate: Fate::Balanced, reaction: Reaction::Unknown, ..sample };
            Sampled {
                frame,
                sample: if number.is_multiple_of(2) {
                    at_balancer
                } else {
                    Sample { is_at_backend: true, ..sample }
                },
                sender,
            }
        }
    };
    for (reaction, findings) in [(Reaction::Wanted, 0), (Reaction::Unanswered, 1)] {
        let mut world = world();
        world.run_with(3_000, 1_000, both(reaction));
        assert_eq!((world.findings.len(), world.settings.known.len()), (findings, findings));
        assert!(world.findings.iter().all(|(_, found)| found.rate.packets_per_second < 120_000.0));
    }
}

#[test]
fn senders_with_a_socket_for_each_datagram_are_only_doubtful() {
    let mut world = world();
    world.run_with(3_000, 500, |number, server| {
        let metric = streams(40, Reaction::Unanswered)(number, server);
        Sampled::of(patched(metric.frame, 34, &(number as u16 | 0x8000).to_be_bytes()), Reaction::Unanswered)
    });
    assert!(!world.findings.is_empty() && world.findings.iter().all(|(_, finding)| finding.is_doubtful));
}

#[test]
fn the_refused_connections_of_recurring_clients_are_only_doubtful() {
    let mut world = world();
    world.run_with(3_000, 500, |number, server| {
        Sampled::of(clients::frame(number << 3, 40, server), Reaction::Rejected)
    });
    assert!(!world.findings.is_empty() && world.findings.iter().all(|(_, finding)| finding.is_doubtful));
}
