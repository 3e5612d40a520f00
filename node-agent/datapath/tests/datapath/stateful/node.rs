//! Runs the model's policies and packets in the kernel, under a clock that the test sets.

use std::collections::HashMap;
use std::net::IpAddr;
use std::time::Duration;

use sluice_abi::{Counted, Counter};
use sluice_datapath::bench::Repeatable;
use sluice_datapath::load::{LoadSpec, Loaded, load};
use sluice_datapath::test_run::XdpAction;
use sluice_frames::{Ipv4, Ipv6, tcp, udp_of};
use sluice_policy::pattern::Connection;
use sluice_policy::{Action, LimitKey, Match, PortRange, Rate, RateLimit};

use super::sequence::{Kind, Packet, Policy, Rule, TCP_PORTS};
use crate::kernel::frames::{ACK, SYN};
use crate::plans::{compile, filter, mitigation, protection, rule};

const RST: u8 = 4;

pub struct Node {
    pub loaded: Loaded,
    pub recorder: Repeatable,
    pub ingress: u32,
    pub now: Duration,
    /// By remote address, local address and port.
    cookies: HashMap<(IpAddr, IpAddr, u16), u32>,
}

impl Node {
    pub fn load(policy: &Policy, without_fast_path: bool, ingress: u32) -> Node {
        let rules = policy
            .rules
            .iter()
            .enumerate()
            .map(|(number, (port, rule))| policy_rule(number, *port, *rule))
            .collect();
        let first = if policy.is_mitigation { mitigation(rules) } else { filter("edge", &["eth0"], rules) };
        Node::of_plan(&compile(&[first, protection(&["eth0"])]), without_fast_path, ingress)
    }

    pub fn of_plan(plan: &sluice_plan::NodePlan, without_fast_path: bool, ingress: u32) -> Node {
        let spec = LoadSpec {
            without_fast_path,
            samples: true,
            standby_slots: Vec::from_iter((!plan.standby.is_empty()).then_some(63)),
            has_test_clock: true,
            // The model has no hash collisions, and with this seed its packets have none either.
            limit_seed: 3,
            ..LoadSpec::everything(plan)
        };
        let loaded = load(plan, &spec).unwrap_or_else(|error| panic!("{error}"));
        assert_eq!(loaded.has_fast_path(), !without_fast_path);
        loaded.record_sent(&[]).unwrap();
        let recorder = Repeatable::flow_recorder(&loaded).unwrap();
        let mut node = Node { loaded, recorder, ingress, now: Duration::ZERO, cookies: HashMap::new() };
        node.wait(Duration::from_secs(1_000));
        node
    }

    pub fn wait(&mut self, time: Duration) {
        self.now += time;
        self.loaded.set_clock(self.now).unwrap();
    }

    pub fn send(&self, packet: Packet) {
        let Packet { remote, remote_port, local, port, kind } = packet;
        let outgoing = Packet { remote: local, remote_port: port, local: remote, port: remote_port, kind };
        self.recorder.run(&frame(outgoing), 1, 0).unwrap();
    }

    pub fn receive(&mut self, packet: Packet) -> XdpAction {
        let (verdict, reply) = self.loaded.run_live(&frame(packet), self.ingress).unwrap();
        if verdict == XdpAction::Tx {
            let acknowledged = &reply[if packet.remote.is_ipv4() { 42 } else { 62 }..][..4];
            self.cookies.insert(
                (packet.remote, packet.local, packet.port),
                u32::from_be_bytes(acknowledged.try_into().unwrap()),
            );
        }
        verdict
    }

    pub fn answer(&mut self, syn: Packet) -> XdpAction {
        let cookie = self.cookies.get(&(syn.remote, syn.local, syn.port)).copied();
        self.receive(Packet { kind: Kind::Reset(cookie.unwrap_or(0)), ..syn })
    }

    pub fn counters(&self) -> Vec<[Counter; 4]> {
        let of = |slot| {
            [Counted::Drop, Counted::Continue, Counted::Next, Counted::Pass]
                .map(|counted| self.loaded.live_counter(slot, counted).unwrap())
        };
        (0..self.loaded.config().slots).map(of).collect()
    }
}

/// Returns the frame that comes from the remote end.
pub fn frame(packet: Packet) -> Vec<u8> {
    let segment = |flags, sequence: u32| {
        let header =
            sluice_frames::patched(tcp(packet.remote_port, packet.port, flags), 4, &sequence.to_be_bytes());
        (6, [header, vec![0; 20]].concat())
    };
    let (protocol, payload) = match packet.kind {
        Kind::Datagram => (17, udp_of(packet.remote_port, packet.port, 32)),
        Kind::Syn(sequence) => segment(SYN, sequence),
        Kind::SynAck => segment(SYN | ACK, 0),
        Kind::Segment => segment(ACK, 0),
        Kind::Reset(sequence) => segment(RST, sequence),
    };
    match (packet.remote, packet.local) {
        (IpAddr::V4(source), IpAddr::V4(destination)) => {
            Ipv4 { source, destination, ..Ipv4::default() }.frame(protocol, &payload)
        }
        (IpAddr::V6(source), IpAddr::V6(destination)) => {
            Ipv6 { source, destination, ..Ipv6::default() }.frame(protocol, &payload)
        }
        _ => panic!("{packet:?} has two families"),
    }
}

fn policy_rule(number: usize, port: u16, model: Rule) -> sluice_policy::Rule {
    let mut matches = Match {
        protocols: vec![if TCP_PORTS.contains(&port) { 6 } else { 17 }],
        destination_ports: vec![PortRange { first: port, last: port }],
        ..Match::default()
    };
    let (action, connection) = match model {
        Rule::Count => (Action::Count, None),
        Rule::Drop => (Action::Drop, None),
        Rule::DropUnknown => (Action::Drop, Some(Connection::Unknown)),
        Rule::DropUnrequested => (Action::Drop, Some(Connection::Unrequested)),
        Rule::Challenge => (Action::Challenge, None),
        Rule::Limit { per_second, burst, is_per_source } => {
            let per = if is_per_source { LimitKey::Source } else { LimitKey::Rule };
            (
                Action::RateLimit(RateLimit {
                    rate: Rate::PacketsPerSecond(per_second),
                    burst,
                    per,
                    ban_seconds: None,
                }),
                None,
            )
        }
    };
    matches.patterns.connection = connection;
    rule(&format!("rule-{number}"), action, matches)
}
