//! Compares the fast path's handling of armed rules with the pipeline's.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use aya::maps::{Array, Map, MapData};
use ipnet::IpNet;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use sluice_abi::armed_action::*;
use sluice_abi::armed_flags::*;
use sluice_abi::armed_index::ArmedIndex;
use sluice_abi::packet_class::*;
use sluice_abi::{ArmedRules, SharedMap};
use sluice_datapath::bench::Arming;
use sluice_datapath::load::{LoadSpec, load_within};
use sluice_datapath::test_run::XdpAction;
use sluice_datapath::{ProgramLimits, StandbyRule};
use sluice_frames::clients::dns_query_for;
use sluice_frames::{Extension, Ipv4, Ipv6, tag, udp_carrying};
use sluice_plan::{Standby, StandbyDefence};
use sluice_policy::{Action, Match};

use super::node::{Node, frame};
use super::sequence::{self, Event, Kind, Packet, TCP_PORTS, UDP_PORTS, address};
use crate::pipeline::observe;
use crate::plans::{compile, filter, protection, rule};
use crate::world;

/// The protocol, the class, the action and the flags of the rules that a guard arms.
const RULES: [(u8, u8, u32, u32); 15] = [
    (6, SYN, CHALLENGE, 0),
    (6, SEGMENT, DROP_UNKNOWN, 0),
    (6, SYN_ACK, DROP_UNREQUESTED, 0),
    (17, OTHER, DROP_UNKNOWN, SPARES_REGULARS | TRUNCATES),
    (17, OTHER, DROP_UNREQUESTED, DIFFERENT_PORTS),
    (17, LATER_FRAGMENT, DROP_UNREQUESTED, 0),
    (17, OTHER, DROP_UNREQUESTED, 0),
    (17, OTHER, DROP_UNKNOWN, CLOSED_PORTS),
    (17, OTHER, DROP_UNKNOWN, SPARES_REGULARS),
    (17, OTHER, DROP_UNREQUESTED, SPARES_REGULARS | LISTED_SOURCES),
    (17, OTHER, DROP_UNKNOWN, SPARES_REGULARS | TRUNCATES | PASSES_STUBS),
    (17, OTHER, CAPACITY, SPARES_REGULARS),
    (6, SYN, CAPACITY, 0),
    (17, REQUEST, CAPACITY, 0),
    (6, REQUEST, CAPACITY, 0),
];

fn plan() -> sluice_plan::NodePlan {
    let rules =
        vec![rule("count", Action::Count, Match::default()), rule("pass", Action::Pass, Match::default())];
    let mut plan = compile(&[filter("edge", &["eth0"], rules), protection(&["eth0"])]);
    plan.standby = vec![Standby { defences: StandbyDefence::LISTED.into(), ..Standby::default() }];
    plan
}

pub fn load(without_fast_path: bool, ingress: u32) -> (Node, Arming) {
    let plan = plan();
    let node = Node::of_plan(&plan, without_fast_path, ingress);
    let arming = Arming::new(&node.loaded, &plan, &BTreeMap::new(), ingress).unwrap();
    (node, arming)
}

/// Returns a rule that nearly or exactly matches the packet's addresses.
fn random_rule(random: &mut StdRng, packet: &Packet) -> StandbyRule {
    let (protocol, class, action, flags) = *RULES.choose(random).unwrap();
    let length = IpNet::from(packet.local).prefix_len() - [0, 0, 4, 12].choose(random).unwrap();
    let port = *if protocol == 6 { TCP_PORTS } else { UDP_PORTS }.choose(random).unwrap();
    // The index looks only at a port's low byte.
    let mut near = |port: u16, chance| {
        (class != LATER_FRAGMENT && random.random_bool(chance))
            .then(|| port ^ u16::from(random.random_bool(0.3)) << 8)
    };
    StandbyRule {
        destination_port: near(port, 0.7),
        source_port: near(packet.remote_port, 0.2),
        defence: *StandbyDefence::LISTED.choose(random).unwrap(),
        flags,
        // The limit for regulars follows the real clock, so it must not be reached.
        limit: if action == CAPACITY { 2 } else { 1_000_000 },
        spared: Vec::from_iter(random.random_bool(0.03).then_some(packet.remote)),
        listed: vec![(packet.remote.into(), 0)],
        passed_lengths: if random.random_bool(0.3) { 70..90 } else { 0..0 },
        ..StandbyRule::plain(IpNet::new_assert(packet.local, length).trunc(), protocol, class, action)
    }
}

/// Returns a DNS query, or a fragment with this offset.
fn query(packet: Packet, name: &str, fragment: Option<u16>) -> Vec<u8> {
    let datagram = udp_carrying(packet.remote_port, packet.port, &dns_query_for(1, name, 1));
    match (packet.remote, packet.local) {
        (IpAddr::V4(source), IpAddr::V4(destination)) => Ipv4 {
            source,
            destination,
            fragment: fragment.map_or(0, |offset| 0x2000 | offset),
            ..Ipv4::default()
        }
        .frame(17, &datagram),
        (IpAddr::V6(source), IpAddr::V6(destination)) => {
            let extensions = Vec::from_iter(fragment.map(|offset| Extension::fragment(offset, true)));
            Ipv6 { source, destination, ..Ipv6::behind(extensions) }.frame(17, &datagram)
        }
        _ => unreachable!(),
    }
}

/// Returns the same packet in another form.
fn varied(random: &mut StdRng, packet: Packet) -> Vec<u8> {
    let (name, fragment) = (
        "a.".repeat(random.random_range(0..60)) + "org",
        *[None, None, Some(0), Some(9)].choose(random).unwrap(),
    );
    let packet = if random.random_bool(0.1) { Packet { remote_port: packet.port, ..packet } } else { packet };
    let plain = if packet.kind == Kind::Datagram { query(packet, &name, fragment) } else { frame(packet) };
    if random.random() { tag(0x8100, 7, &plain) } else { plain }
}

/// The fast path and the pipeline share the index and the shortcut. The third node has no index, so it applies every whole rule.
#[test]
fn the_fast_path_and_the_pipeline_agree_on_armed_rules() {
    world::run(|world| {
        let ingress = world.veth("eth0").ifindex;
        let (mut nodes, armings): (Vec<Node>, Vec<Arming>) =
            [false, true, true].into_iter().map(|without_fast_path| load(without_fast_path, ingress)).unzip();
        let mut seen = [0; 4];
        let mut challenges = false;
        for seed in 0..8 {
            let mut random = StdRng::seed_from_u64(seed);
            for (position, event) in sequence::events(&mut random).into_iter().enumerate() {
                match event {
                    Event::Wait(time) => nodes.iter_mut().for_each(|node| node.wait(time)),
                    Event::Send(packet) => nodes.iter().for_each(|node| node.send(packet)),
                    // Only the pipeline still recognises an answer after the last challenge is disarmed.
                    Event::Answer(_) if !challenges => {}
                    Event::Answer(syn) => {
                        let verdicts: Vec<_> = nodes.iter_mut().map(|node| node.answer(syn)).collect();
                        assert_eq!([&verdicts[1], &verdicts[2]], [&verdicts[0]; 2]);
                    }
                    Event::Receive(packet) if position % 50 == 0 => {
                        let rules = Vec::from_iter(
                            (0..1 << (seed % 5 + 2)).map(|_| random_rule(&mut random, &packet)),
                        );
                        challenges = rules.iter().any(|rule| rule.action == CHALLENGE);
                        armings.iter().for_each(|arming| arming.arm(&rules, &[53].into()).unwrap());
                        edit::<{ size_of::<ArmedIndex>() }>(&nodes[2], SharedMap::ArmedIndex, |index| {
                            index.fill(0)
                        });
                    }
                    Event::Receive(packet) => {
                        let other_form = random.random_bool(0.5).then(|| varied(&mut random, packet));
                        let receive = |node: &mut Node| match &other_form {
                            Some(frame) => node.loaded.run_live(frame, ingress).unwrap(),
                            None => (node.receive(packet), Vec::new()),
                        };
                        let results: Vec<_> = nodes.iter_mut().map(receive).collect();
                        for result in &results[1..] {
                            assert_eq!(
                                *result, results[0],
                                "seed {seed}, event {position}: {packet:?}, {other_form:x?}"
                            );
                        }
                        seen[results[0].0 as usize] += 1;
                    }
                }
            }
            for node in &nodes[1..] {
                assert_eq!(node.counters(), nodes[0].counters(), "seed {seed}");
            }
        }
        assert!(seen[1..].iter().all(|verdicts| *verdicts >= 100), "{seen:?}");
    });
}

#[test]
fn armed_rules_come_before_the_filters_only_at_the_nodes_own_failsafe_port() {
    world::run(|world| {
        let ingress = world.veth("eth0").ifindex;
        let own = address(false, 200, 1);
        let guest = address(false, 200, 2);
        let closed = filter("closed", &["eth0"], vec![rule("all", Action::Drop, Match::default())]);
        let mut plan =
            sluice_plan::NodePlan { standby: plan().standby, ..compile(&[closed, protection(&["eth0"])]) };
        plan.failsafe.ports = vec![sluice_plan::FailsafeEntry::open(22, 6)];
        (plan.failsafe.packets_per_second, plan.failsafe.burst) = (1000, 1000);
        let packet = |host, local, port, kind| Packet {
            remote: address(false, 1, host),
            remote_port: 7,
            local,
            port,
            kind,
        };
        let answer =
            Packet { remote: own, remote_port: 22, ..packet(1, address(false, 1, 3), 7, Kind::Segment) };
        let node =
            observe::Node { plan, addresses: vec![own], sent: vec![frame(answer)], ..Default::default() };
        let cases = [
            (packet(1, own, 22, Kind::Syn(1)), XdpAction::Tx),
            (packet(2, own, 22, Kind::Segment), XdpAction::Drop),
            (packet(3, own, 22, Kind::Segment), XdpAction::Pass),
            (packet(4, own, 22, Kind::SynAck), XdpAction::Pass),
            (packet(5, own, 23, Kind::Syn(2)), XdpAction::Drop),
            (packet(6, guest, 22, Kind::Syn(3)), XdpAction::Drop),
        ];
        let network = IpNet::new_assert(own, 24).trunc();
        let rules = [(SYN, CHALLENGE), (SEGMENT, DROP_UNKNOWN)]
            .map(|(class, action)| StandbyRule::plain(network, 6, class, action));
        for without_fast_path in [false, true] {
            let loaded = node.load(without_fast_path);
            let arming = Arming::new(&loaded, &node.plan, &BTreeMap::new(), ingress).unwrap();
            arming.arm(&rules, &BTreeSet::new()).unwrap();
            for (packet, verdict) in cases {
                assert_eq!(loaded.run_live(&frame(packet), ingress).unwrap().0, verdict, "{packet:?}");
            }
        }
    });
}

fn edit<const SIZE: usize>(node: &Node, map: SharedMap, change: impl FnOnce(&mut [u8])) {
    let data = MapData::from_fd(node.loaded.shared(map).unwrap().try_clone_to_owned().unwrap()).unwrap();
    let mut array = Array::<_, [u8; SIZE]>::try_from(Map::Array(data)).unwrap();
    let mut value = array.get(&0, 0).unwrap();
    change(&mut value);
    array.set(0, &value, 0).unwrap();
}

/// The agent clears the index while it changes the rules.
#[test]
fn either_the_table_or_its_index_stops_a_flood_until_the_lease_ends() {
    world::run(|world| {
        let ingress = world.veth("eth0").ifindex;
        let (mut node, arming) = load(false, ingress);
        for is_v6 in [false, true] {
            let (remote, local) = (address(is_v6, 1, 1), address(is_v6, 200, 1));
            let packet = |kind| Packet { remote, remote_port: 40_000, local, port: 53, kind };
            let datagram = |fragment| query(packet(Kind::Datagram), "example.org", fragment);
            let frames =
                [frame(packet(Kind::Syn(1))), frame(packet(Kind::Segment)), frame(packet(Kind::SynAck))];
            for (frame, (protocol, class, action, flags)) in
                frames.into_iter().chain([None, Some(0), Some(9), None].map(datagram)).zip(RULES)
            {
                let rule =
                    [StandbyRule { flags, ..StandbyRule::plain(local.into(), protocol, class, action) }];
                let passes =
                    |node: &Node| node.loaded.run_live(&frame, ingress).unwrap().0 == XdpAction::Pass;
                arming.arm(&rule, &BTreeSet::new()).unwrap();
                edit::<{ size_of::<ArmedIndex>() }>(&node, SharedMap::ArmedIndex, |index| index.fill(0));
                assert!(!passes(&node), "without the index: {rule:?}");
                arming.arm(&rule, &BTreeSet::new()).unwrap();
                edit::<{ size_of::<ArmedRules>() }>(&node, SharedMap::Armed, |table| table[8..].fill(0));
                let is_v6_fragment = is_v6 && frame[20] == 44;
                assert_eq!(passes(&node), is_v6_fragment, "without the table: {rule:?}");
                let expire = |index: &mut [u8]| index[..8].copy_from_slice(&1u64.to_ne_bytes());
                edit::<{ size_of::<ArmedIndex>() }>(&node, SharedMap::ArmedIndex, expire);
                node.wait(std::time::Duration::from_secs(10));
                assert!(passes(&node), "after the lease: {rule:?}");
            }
        }
    });
}

#[test]
fn a_burst_at_a_quiet_node_takes_few_samples_and_is_still_counted() {
    world::run(|world| {
        let (node, _) = load(false, world.veth("eth0").ifindex);
        let mut sampler = sluice_datapath::bench::Sampler::start(&node.loaded, 1, false).unwrap();
        let packet = Packet {
            remote: address(false, 1, 1),
            remote_port: 7,
            local: address(false, 200, 1),
            port: 9,
            kind: Kind::Datagram,
        };
        node.loaded.repeat(&frame(packet), 100_000, node.ingress).unwrap();
        let samples = sampler.take();
        let estimate: u32 = samples.iter().map(|sample| sample.rate).sum();
        assert!(
            samples.len() < 1_200 && (80_000..120_000).contains(&estimate),
            "{} for {estimate}",
            samples.len()
        );
    });
}

#[test]
fn a_program_that_would_be_too_large_applies_the_armed_rules_in_the_pipeline() {
    world::run(|world| {
        let (plan, ingress) = (plan(), world.veth("eth0").ifindex);
        let spec = LoadSpec { samples: true, standby_slots: vec![63], ..LoadSpec::everything(&plan) };
        let whole = load_within(&plan, &spec, &[], ProgramLimits::default()).unwrap();
        let jited_bytes = whole.facts().unwrap().jited_size * 9 / 10;
        let limits = ProgramLimits { jited_bytes, ..ProgramLimits::default() };
        let loaded = load_within(&plan, &spec, &[], limits).unwrap();
        assert!(loaded.facts().unwrap().jited_size <= limits.jited_bytes);
        let syn = Packet {
            remote: address(false, 1, 1),
            remote_port: 7,
            local: address(false, 200, 1),
            port: 9,
            kind: Kind::Syn(1),
        };
        let arming = Arming::new(&loaded, &plan, &BTreeMap::new(), ingress).unwrap();
        arming.arm(&[StandbyRule::plain(syn.local.into(), 6, SYN, CHALLENGE)], &BTreeSet::new()).unwrap();
        assert_eq!(loaded.run_live(&frame(syn), ingress).unwrap().0, XdpAction::Tx);
    });
}
