//! Drops UDP at ports without a receiver, and IP protocols without one. A packet counts if the node has not answered it.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::ops::RangeInclusive;

use crate::mine::{Packet, Reaction};
use crate::standby::armed::{Armed, Ending};
use crate::standby::case::Case;
use crate::standby::knowledge::Knowledge;
use crate::standby::node::Node;
use crate::standby::rule::{Rule, Traffic};
use crate::standby::signs::{Sign, Signs};
use crate::standby::waiting::SECOND;

/// The protocols that Linux itself may receive, for tunnels, IPsec, SCTP and routing.
const KERNEL_PROTOCOLS: [u8; 15] = [2, 4, 33, 41, 47, 50, 51, 103, 108, 115, 132, 136, 137, 143, 144];
/// The default node ports of Kubernetes.
const NODE_PORTS: RangeInclusive<u16> = 30_000..=32_767;
/// A port with this many of the samples is not hit at random.
const CHOSEN_PORT: usize = 3;

/// Keeps track of the UDP ports that have a receiver, or had one a moment ago.
#[derive(Default)]
pub struct Receivers {
    /// The ports that a rule for all closed ports leaves out.
    pub open_ports: BTreeSet<u16>,
    /// A datagram for each of a few ports that have answered nobody.
    silent: BTreeMap<(IpAddr, u16), Packet>,
    not_before: i64,
}

impl Receivers {
    /// Takes a datagram that the node has ignored.
    pub fn note_silence(&mut self, packet: &Packet, port: u16, signs: &Signs) {
        if self.silent.len() < 16 && !signs.has(Sign::Serves(packet.destination(), port)) {
            self.silent.insert((packet.destination(), port), packet.clone());
        }
    }

    /// Finds the one-way services among those ports, so that their senders are no flood during a restart.
    pub fn find_listeners(&mut self, signs: &mut Signs, node: &dyn Node, now: i64) {
        if self.silent.is_empty() || now < self.not_before {
            return;
        }
        self.not_before = now + 3 * SECOND;
        let sockets = node.udp_ports().unwrap_or_default();
        for ((address, port), packet) in std::mem::take(&mut self.silent) {
            if (node.is_local(address) && sockets.contains(&port))
                || node.is_translated(&packet) == Some(true)
            {
                signs.confirm(Sign::Listened(address, port), now);
            }
        }
    }

    /// Updates the open ports while a rule needs them. Returns the ending of each rule: one for a port with a receiver is lifted.
    pub fn update(&mut self, armed: &[Armed], known: &Knowledge, node: &dyn Node) -> Vec<Option<Ending>> {
        let is_for_closed = |rule: Rule| matches!(rule.traffic, Traffic::ClosedPorts { .. });
        if !armed.iter().any(|armed| is_for_closed(armed.rule)) {
            self.open_ports.clear();
            return Vec::new();
        }
        let sockets = node.udp_ports().unwrap_or_else(|| self.open_ports.clone());
        self.open_ports = sockets.iter().copied().chain(known.signs.open_ports()).collect();
        let ending = |&Armed { rule, .. }: &Armed| {
            let (address, port) = (rule.target.addr(), rule.traffic.port().filter(|_| is_for_closed(rule))?);
            ((sockets.contains(&port) && node.is_local(address)) || known.has_receiver(address, port))
                .then_some(Ending::Lifted)
        };
        armed.iter().map(ending).collect()
    }
}

pub fn propose(case: &mut Case, port: Option<u16>) -> Option<Armed> {
    let ((received, is_certain), packets) = (find_receivers(case, |_| true, true)?, case.proposal.packets());
    let rejected = packets.iter().filter(|packet| packet.reaction() == Reaction::Rejected).count();
    let is_local = packets.iter().all(|packet| case.node.is_local(packet.destination()));
    let is_closed = port.is_some() || is_local || rejected * 2 > packets.len();
    (is_closed && received * 4 < packets.len())
        .then(|| rule(case, is_certain || (port.is_none() && is_local)))
}

pub fn propose_for_protocol(case: &Case, number: u8) -> Option<Armed> {
    let packets = case.proposal.packets();
    let is_certain = !KERNEL_PROTOCOLS.contains(&number)
        && packets.iter().all(|packet| case.node.is_local(packet.destination()))
        && !case.node.may_have_raw_socket(number);
    let is_rejected = packets.iter().any(|packet| case.known.signs.has(Sign::rejects(packet)));
    (is_certain || is_rejected).then(|| rule(case, is_certain))
}

/// If only the node's rejections show that there is no receiver, the rule is lifted when they stop.
fn rule(case: &Case, is_certain: bool) -> Armed {
    case.rule().ended_by(move |armed, tested| {
        let ending = armed.follow(&tested.trickled, tested);
        ending.or((!is_certain && armed.trickle.is_never_rejected()).then_some(Ending::Lifted))
    })
}

/// Notes the receivers of the chosen UDP packets. Returns the number of packets that have one, and whether the node knows that of all.
///
/// With `assumes`, a port has a receiver wherever the node cannot know, unless the node rejects it or it is hit at random.
pub fn find_receivers(case: &mut Case, choose: fn(&Packet) -> bool, assumes: bool) -> Option<(usize, bool)> {
    let (node, signs) = (case.node, &mut case.known.signs);
    let packets = Vec::from_iter(case.proposal.packets().into_iter().filter(|packet| choose(packet)));
    let sockets = if packets.is_empty() { BTreeSet::new() } else { node.udp_ports()? };
    let (mut received, mut is_certain) = (0, true);
    for packet in &packets {
        let (address, port) = (packet.destination(), packet.destination_port()?);
        let known = node
            .is_local(address)
            .then(|| sockets.contains(&port).then_some(true).or_else(|| node.is_translated(packet)));
        let is_chosen =
            || packets.iter().filter(|other| other.destination_port() == Some(port)).count() >= CHOSEN_PORT;
        let is_assumed =
            || assumes && (NODE_PORTS.contains(&port) || is_chosen()) && !signs.has(Sign::rejects(packet));
        is_certain &= known.flatten().is_some();
        if known.flatten().unwrap_or_else(is_assumed) {
            signs.confirm(Sign::Receives(address, port), case.now);
            received += 1;
        }
    }
    Some((received, is_certain))
}
