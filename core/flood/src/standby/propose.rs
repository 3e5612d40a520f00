//! Chooses the rule for an excess, after checking the facts on which its safety rests.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::ops::RangeInclusive;

use ipnet::IpNet;

use super::armed::Proposal;
use super::excess::Excess;
use super::node::{Node, NodeSample};
use super::rule::{Rule, Traffic};
use super::senders::Senders;
use super::signs::{Sign, Signs};
use crate::detect::Settings;
use crate::mine::{Packet, Reaction, is_amplified, ranked};
use crate::tuning::TUNING;

/// The protocols that Linux itself may receive, for tunnels, IPsec, SCTP and routing.
const KERNEL_PROTOCOLS: [u8; 15] = [2, 4, 33, 41, 47, 50, 51, 103, 108, 115, 132, 136, 137, 143, 144];
/// The default node ports of Kubernetes.
const NODE_PORTS: RangeInclusive<u16> = 30_000..=32_767;
/// A port with this many of the samples is not hit at random.
const CHOSEN_PORT: usize = 3;

pub(super) struct Proposer<'a, N> {
    pub node: &'a N,
    pub targets: &'a Settings,
    pub signs: &'a mut Signs,
    pub senders: &'a Senders,
    pub armed: &'a [Rule],
    pub now: i64,
}

impl<N: Node> Proposer<'_, N> {
    /// `wide` is the rule for all traffic that adds to the excess. Returns `None` if no rule is safe yet. Receivers and known senders
    /// that it finds no longer add to the excess, so that they cannot hide a flood.
    pub fn propose(&mut self, wide: Rule, excess: &mut Excess) -> Option<Proposal> {
        let mut samples: Vec<NodeSample> = excess.samples.iter().map(|(sample, _)| sample.clone()).collect();
        if let Traffic::Replies { .. } = wide.traffic {
            let port = ranked(samples.iter().map(|sample| sample.packet.source_port())).first()?.0;
            samples.retain(|sample| sample.packet.source_port() == port);
        }
        let rule = self.narrowed(wide, &samples)?;
        samples.retain(|sample| rule.matches(&sample.packet));
        let one_way = self.senders.one_way(&rule);
        let from =
            |source: &IpAddr| samples.iter().filter(|sample| sample.packet.source() == *source).count();
        if one_way.iter().map(from).sum::<usize>() * 4 > samples.len() {
            excess.known_senders.extend(one_way);
            return None;
        }
        let rests_on_rejections = self.check(&rule, &samples, excess)?;
        // A flood may forge the address of a busy client.
        let busy = self.senders.busy(&rule).into_iter().filter(|source| from(source) * 4 <= samples.len());
        let spared = [one_way, busy.collect()];
        Some(Proposal { spared, rests_on_rejections, ..excess.proposal(rule) })
    }

    fn narrowed(&self, wide: Rule, samples: &[NodeSample]) -> Option<Rule> {
        let nets = |sample: &NodeSample| self.targets.nets_of(sample.packet.destination());
        let host = main_value(samples, |sample| nets(sample).map(|nets| nets.host));
        let target: IpNet = host
            .or_else(|| main_value(samples, |sample| nets(sample).map(|nets| nets.prefix)))
            .unwrap_or(wide.target);
        let port = main_value(samples, |sample| sample.packet.destination_port());
        let traffic = match wide.traffic {
            Traffic::Syns { .. } => Traffic::Syns { port },
            Traffic::Segments { .. } => Traffic::Segments { port },
            Traffic::ClosedPorts { .. } => Traffic::ClosedPorts { port },
            Traffic::Replies { .. } => {
                Traffic::Replies { source_port: Some(samples.first()?.packet.source_port()?) }
            }
            other => other,
        };
        Some(Rule { target, traffic })
    }

    /// Returns `None` if the rule is not safe, and otherwise whether it rests on rejections.
    fn check(&mut self, rule: &Rule, samples: &[NodeSample], excess: &Excess) -> Option<bool> {
        let packets = || samples.iter().map(|sample| &sample.packet);
        let is_safe = match rule.traffic {
            // A server may answer by a path that the node does not record.
            Traffic::Syns { .. } | Traffic::SynAcks | Traffic::Segments { .. } => {
                samples.iter().any(|sample| {
                    sample.flow.is_none() || self.signs.has(Sign::Sends(sample.packet.destination()))
                })
            }
            // Large one-way datagrams look the same, so fragments are dropped only beside their first parts.
            Traffic::Fragments => self.armed.iter().any(|other| {
                other.overlaps(&rule.target)
                    && matches!(other.traffic, Traffic::Replies { .. } | Traffic::ClosedPorts { .. })
            }),
            // A server whose queue grows answers ever later.
            Traffic::Junk { .. } => {
                let is_answered = |(sample, arrived): &&(NodeSample, i64)| {
                    sample.flow.is_some_and(|flow| self.node.reaction(flow, self.now - arrived).is_reply())
                };
                (excess.samples.iter().filter(is_answered).count() as f64)
                    < TUNING.answered * samples.len() as f64
            }
            Traffic::EchoRequests
            | Traffic::Queries
            | Traffic::HeavySources { .. }
            | Traffic::NewFlows { .. } => true,
            Traffic::Replies { .. } => {
                let small: Vec<&Packet> = packets().filter(|packet| !is_amplified(packet)).collect();
                self.find_receivers(&small, false)?.0 * 2 < samples.len()
            }
            Traffic::ClosedPorts { port } => {
                let (received, is_certain) = self.find_receivers(&packets().collect::<Vec<_>>(), true)?;
                let rejected = packets().filter(|packet| packet.reaction() == Reaction::Rejected).count();
                let is_local = packets().all(|packet| self.node.is_local(packet.destination()));
                let is_closed = port.is_some() || is_local || rejected * 2 > samples.len();
                return (is_closed && received * 4 < samples.len())
                    .then_some(!is_certain && (port.is_some() || !is_local));
            }
            Traffic::Protocol(number) => {
                let is_certain = !KERNEL_PROTOCOLS.contains(&number)
                    && packets().all(|packet| self.node.is_local(packet.destination()))
                    && !self.node.may_have_raw_socket(number);
                let is_rejected = packets().any(|packet| self.signs.has(Sign::rejects(packet)));
                return (is_certain || is_rejected).then_some(!is_certain);
            }
        };
        is_safe.then_some(false)
    }

    /// Notes the receivers of these UDP packets. Returns the number of packets that have one, and whether the node knows that of all.
    ///
    /// With `assumes`, a port has a receiver wherever the node cannot know, unless the node rejects it or it is hit at random.
    fn find_receivers(&mut self, packets: &[&Packet], assumes: bool) -> Option<(usize, bool)> {
        let sockets = if packets.is_empty() { BTreeSet::new() } else { self.node.udp_ports()? };
        let (mut received, mut is_certain) = (0, true);
        for packet in packets {
            let (address, port) = (packet.destination(), packet.destination_port()?);
            let known = self
                .node
                .is_local(address)
                .then(|| sockets.contains(&port).then_some(true).or_else(|| self.node.is_translated(packet)));
            let is_chosen = || {
                packets.iter().filter(|other| other.destination_port() == Some(port)).count() >= CHOSEN_PORT
            };
            let is_assumed = || {
                assumes
                    && (NODE_PORTS.contains(&port) || is_chosen())
                    && !self.signs.has(Sign::rejects(packet))
            };
            is_certain &= known.flatten().is_some();
            if known.flatten().unwrap_or_else(is_assumed) {
                self.signs.confirm(Sign::Receives(address, port), self.now);
                received += 1;
            }
        }
        Some((received, is_certain))
    }
}

/// Returns the value that most samples have.
fn main_value<T: Ord + Copy>(
    samples: &[NodeSample],
    value_of: impl Fn(&NodeSample) -> Option<T>,
) -> Option<T> {
    let (value, count) = *ranked(samples.iter().filter_map(value_of)).first()?;
    (count as f64 >= TUNING.most * samples.len() as f64).then_some(value)
}
