//! Drops UDP at ports without a receiver, and IP protocols without one. A packet counts if the node has not answered it.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::ops::RangeInclusive;

use sluice_abi::packet_class;

use crate::mine::{Packet, Reaction};
use crate::standby::armed::{Armed, Ending};
use crate::standby::defence::{Arrival, Case, Context, Defence, Judged, Suspicion, main_port};
use crate::standby::knowledge::Knowledge;
use crate::standby::node::{Node, NodeSample, Treatment};
use crate::standby::rule::Rule;
use crate::standby::signs::Sign;
use crate::standby::traffic::Traffic;
use crate::standby::waiting::{SECOND, Wait};

/// The protocols that Linux itself may receive, for tunnels, IPsec, SCTP and routing.
const KERNEL_PROTOCOLS: [u8; 15] = [2, 4, 33, 41, 47, 50, 51, 103, 108, 115, 132, 136, 137, 143, 144];
/// The default node ports of Kubernetes.
const NODE_PORTS: RangeInclusive<u16> = 30_000..=32_767;
/// A port with this many of the samples is not hit at random.
const MIN_CHOSEN_PORT_SAMPLES: usize = 3;
/// The ports get no rule if at least this share of the flood has a receiver.
const MAX_RECEIVED_PERCENT: usize = 25;
/// The number of silent ports that are checked for a listener at a time.
const MAX_SILENT: usize = 16;
/// The pause between two of those checks.
const LISTENERS_INTERVAL_MS: i64 = 3 * SECOND;

/// Keeps track of the UDP ports that have a receiver, or had one a moment ago.
#[derive(Default)]
pub struct NoReceiver {
    /// The ports that a rule for all closed ports leaves out.
    pub open_ports: BTreeSet<u16>,
    /// A datagram for each of a few ports that have answered nobody.
    silent: BTreeMap<(IpAddr, u16), Packet>,
    /// The silent ports are not checked for a listener before this time.
    not_before: i64,
}

/// The receivers among the samples of a case.
pub struct Receivers {
    /// The number of packets that have one.
    pub packets: usize,
    /// For every packet, the node knows whether it has a receiver.
    is_certain: bool,
}

impl Defence for NoReceiver {
    fn suspect(&self, arrival: &Arrival, knowledge: &Knowledge, _: &dyn Node) -> Option<Suspicion> {
        let packet = &arrival.sample.packet;
        if !arrival.has_passed_as(packet_class::OTHER) {
            return None;
        }
        let traffic = match arrival.udp_port() {
            Some(port) if knowledge.has_receiver(packet.destination(), port) => {
                return Some(Suspicion::only_to_learn(Wait::Application));
            }
            Some(_) => Traffic::ClosedPorts { port: None },
            None => Traffic::Protocol(packet.protocol()),
        };
        Some(Suspicion::of(knowledge.rule_for_network(packet, traffic)?, Wait::Kernel))
    }

    /// Notes whether a UDP port is silent, whether it has closed, and whether the node has begun to translate it.
    fn learn(&mut self, judged: &Judged, context: &mut Context) {
        let Some(port) = judged.udp_port() else { return };
        let packet = &judged.sample.packet;
        let address = packet.destination();
        let signs = &mut context.knowledge.signs;
        let is_silent = packet.reaction() == Reaction::Unanswered && !signs.has(Sign::Serves(address, port));
        if is_silent && self.silent.len() < MAX_SILENT {
            self.silent.insert((address, port), packet.clone());
        }
        if judged.sample.treatment == Treatment::Trickled && context.node.is_translated(packet) == Some(true)
        {
            signs.confirm(Sign::Receives(address, port), context.now);
        }
        if packet.reaction() == Reaction::Rejected && signs.has(Sign::rejects(packet)) {
            signs.forget(Sign::Receives(address, port));
        }
    }

    fn narrow(&self, wide: Traffic, samples: &mut Vec<NodeSample>) -> Traffic {
        match wide {
            Traffic::ClosedPorts { .. } => Traffic::ClosedPorts { port: main_port(samples) },
            _ => wide,
        }
    }

    /// For a single port, the node has established that nothing receives the packets.
    fn spares_one_way_senders(&self, rule: &Rule) -> bool {
        rule.traffic.port().is_none()
    }

    fn propose(&self, case: &mut Case) -> Option<Armed> {
        match case.proposal.rule.traffic {
            Traffic::Protocol(number) => propose_for_protocol(case, number),
            traffic => propose_for_ports(case, traffic.port()),
        }
    }

    /// Finds the one-way services among the silent ports, so that their senders are no flood during a restart.
    fn tidy(&mut self, knowledge: &mut Knowledge, node: &dyn Node, now: i64) {
        if self.silent.is_empty() || now < self.not_before {
            return;
        }
        self.not_before = now + LISTENERS_INTERVAL_MS;
        let sockets = node.udp_ports().unwrap_or_default();
        for ((address, port), packet) in std::mem::take(&mut self.silent) {
            let has_socket = node.is_local(address) && sockets.contains(&port);
            if has_socket || node.is_translated(&packet) == Some(true) {
                knowledge.signs.confirm(Sign::Listened(address, port), now);
            }
        }
    }
}

impl NoReceiver {
    /// Whether the data plane leaves the packet out of this rule, because its port is open.
    pub fn leaves_out(&self, rule: &Rule, packet: &Packet) -> bool {
        rule.traffic == Traffic::ClosedPorts { port: None }
            && packet.destination_port().is_some_and(|port| self.open_ports.contains(&port))
    }

    /// Updates the open ports while a rule needs them. Returns the ending of each rule: one for a port with a receiver is lifted.
    pub(in crate::standby) fn update(
        &mut self,
        armed: &[Armed],
        knowledge: &Knowledge,
        node: &dyn Node,
    ) -> Vec<Option<Ending>> {
        let is_for_closed = |rule: Rule| matches!(rule.traffic, Traffic::ClosedPorts { .. });
        if !armed.iter().any(|armed| is_for_closed(armed.rule)) {
            self.open_ports.clear();
            return Vec::new();
        }
        let sockets = node.udp_ports().unwrap_or_else(|| self.open_ports.clone());
        self.open_ports = sockets.iter().copied().chain(knowledge.signs.open_ports()).collect();
        let ending = |armed: &Armed| {
            let Traffic::ClosedPorts { port: Some(port) } = armed.rule.traffic else { return None };
            let address = armed.rule.target.addr();
            let has_socket = sockets.contains(&port) && node.is_local(address);
            (has_socket || knowledge.has_receiver(address, port)).then_some(Ending::Lifted)
        };
        armed.iter().map(ending).collect()
    }
}

/// Returns a rule for one closed port or for all, unless too much of the flood has a receiver.
fn propose_for_ports(case: &mut Case, port: Option<u16>) -> Option<Armed> {
    let assumes_receivers = true;
    let receivers = find_receivers(case, |_| true, assumes_receivers)?;
    let packets = case.proposal.packets();
    let rejected = packets.iter().filter(|packet| packet.reaction() == Reaction::Rejected).count();
    let is_local = packets.iter().all(|packet| case.node.is_local(packet.destination()));
    let is_closed = port.is_some() || is_local || rejected * 2 > packets.len();
    if !is_closed || receivers.packets * 100 >= packets.len() * MAX_RECEIVED_PERCENT {
        return None;
    }
    Some(rule_without_receiver(case, receivers.is_certain || (port.is_none() && is_local)))
}

/// Returns a rule if the node knows that nothing receives the protocol, or has rejected it.
fn propose_for_protocol(case: &Case, number: u8) -> Option<Armed> {
    let packets = case.proposal.packets();
    let is_certain = !KERNEL_PROTOCOLS.contains(&number)
        && packets.iter().all(|packet| case.node.is_local(packet.destination()))
        && !case.node.may_have_raw_socket(number);
    let is_rejected = packets.iter().any(|packet| case.knowledge.signs.has(Sign::rejects(packet)));
    (is_certain || is_rejected).then(|| rule_without_receiver(case, is_certain))
}

/// Returns the case's rule. If only the node's rejections show that there is no receiver, the rule is lifted when they stop.
fn rule_without_receiver(case: &Case, is_certain: bool) -> Armed {
    case.armed_rule().ended_by(move |armed, tested| {
        let ending = armed.follow(&tested.trickled, tested);
        if !is_certain && armed.trickle.is_never_rejected() { Some(Ending::Lifted) } else { ending }
    })
}

/// Notes the receivers of the chosen UDP packets. Returns `None` if the node cannot list its sockets.
///
/// With `assumes_receivers`, a port has a receiver wherever the node cannot know, unless the node rejects it or it is hit at random.
pub(super) fn find_receivers(
    case: &mut Case,
    is_chosen: fn(&Packet) -> bool,
    assumes_receivers: bool,
) -> Option<Receivers> {
    let node = case.node;
    let packets = Vec::from_iter(case.proposal.packets().into_iter().filter(|packet| is_chosen(packet)));
    let sockets = if packets.is_empty() { BTreeSet::new() } else { node.udp_ports()? };
    let mut receivers = Receivers { packets: 0, is_certain: true };
    for packet in &packets {
        let address = packet.destination();
        let port = packet.destination_port()?;
        let has_receiver = if !node.is_local(address) {
            None
        } else if sockets.contains(&port) {
            Some(true)
        } else {
            node.is_translated(packet)
        };
        if has_receiver.is_none() {
            receivers.is_certain = false;
        }

        let is_assumed = || {
            let at_same_port = packets.iter().filter(|other| other.destination_port() == Some(port));
            let is_plausible = NODE_PORTS.contains(&port) || at_same_port.count() >= MIN_CHOSEN_PORT_SAMPLES;
            assumes_receivers && is_plausible && !case.knowledge.signs.has(Sign::rejects(packet))
        };
        if has_receiver.unwrap_or_else(is_assumed) {
            case.knowledge.signs.confirm(Sign::Receives(address, port), case.now);
            receivers.packets += 1;
        }
    }
    Some(receivers)
}
