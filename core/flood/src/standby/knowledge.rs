//! The settings of one guard, and the facts that it has learned about the node. All defences share them.

use std::collections::BTreeMap;
use std::net::IpAddr;

use ipnet::IpNet;
use sluice_abi::armed_action::CHALLENGE;
use sluice_abi::armed_flags::{CLOSED_PORTS, TRUNCATES};
use sluice_plan::protocol::{TCP, UDP};
use sluice_plan::{Standby, StandbyDefence};

use super::connections::limit_at;
use super::limit::Planned;
use super::node::{Node, NodeSample};
use super::requests::Requests;
use super::rule::Rule;
use super::senders::Senders;
use super::signs::{Sign, Signs};
use super::traffic::Traffic;
use crate::detect::{Rate, Settings};
use crate::mine::{Packet, Reaction};

#[derive(Default)]
pub(super) struct Knowledge {
    pub settings: Standby,
    /// A detector's settings, of which only the targets are set.
    pub targets: Settings,
    pub signs: Signs,
    pub senders: Senders,
    pub requests: Requests,
    /// When each rule was last lifted.
    pub mistakes: BTreeMap<Rule, i64>,
}

impl Knowledge {
    /// Returns the threshold for a target, which the leader may have lowered.
    pub fn threshold(&self, target: IpNet) -> Rate {
        let Standby { packets_per_second, bits_per_second, .. } = self.settings;
        Rate { packets_per_second: packets_per_second as f64, bits_per_second: bits_per_second as f64 }
            .scaled(1.0 / f64::from(self.divisor(target)))
    }

    /// Returns the seconds of traffic at its destination's threshold for which the sample stands.
    pub fn load_of(&self, sample: &NodeSample) -> f64 {
        sample.load(self.threshold(sample.packet.destination().into()))
    }

    /// Returns the rule for this traffic at the whole protected network of the packet's destination.
    pub fn rule_for_network(&self, packet: &Packet, traffic: Traffic) -> Option<Rule> {
        Some(Rule { target: self.targets.nets_of(packet.destination())?.whole, traffic })
    }

    /// Returns the number by which the leader has divided the threshold for this target.
    pub fn divisor(&self, target: IpNet) -> u32 {
        let lowered = self.settings.guard.lowered.iter();
        let overlapping = lowered.filter(|(net, _)| net.contains(&target) || target.contains(net));
        overlapping.map(|(_, divisor)| *divisor).fold(1, u32::max)
    }

    /// Whether the settings have the rule's defence and its target, and no user has rejected its traffic.
    pub fn allows(&self, rule: &Rule) -> bool {
        let Standby { targets, rejections, .. } = &self.settings;
        let description = rule.traffic.description();
        // A rule for all closed ports relies on the retry test.
        let needs_retries = description.has(CLOSED_PORTS);
        self.settings.uses(description.switch)
            && (!rule.limits_connections() || self.limits_connections_at(rule))
            && (!needs_retries || self.settings.uses(StandbyDefence::UnrequestedUdp))
            && (targets.is_empty() || targets.iter().any(|net| net.contains(&rule.target)))
            && (rule.is_capacity() || !rejections.iter().any(|rejection| rule.is_rejected(rejection)))
    }

    fn limits_connections_at(&self, rule: &Rule) -> bool {
        rule.traffic
            .port()
            .is_some_and(|port| limit_at((rule.target.addr(), port).into(), &self.settings).is_some())
    }

    /// Whether the node may arm this defence, and not only propose it.
    pub fn enforces(&self, rule: &Rule) -> bool {
        // A limit alone would lock out the resolvers that do not retry.
        let comes_with_limit =
            rule.traffic.description().has(TRUNCATES) && self.limit_for_new_flows(rule).is_some();
        comes_with_limit || rule.is_approved(&self.settings)
    }

    /// Returns the rate against which the rule's traffic is measured. Forged SYNs and queries would use up a capacity below the threshold.
    pub fn threshold_of(&self, rule: &Rule) -> Rate {
        let mut threshold = self.threshold(rule.target);
        let description = rule.traffic.description();
        let proves_sources = description.action == CHALLENGE || description.has(TRUNCATES);
        if proves_sources
            && description.port.is_some()
            && let Some(limit) = self.limit_for_new_flows(rule)
        {
            threshold.packets_per_second = threshold.packets_per_second.min(limit.into());
        }
        threshold
    }

    /// Returns the new flows per second to which the plan limits the rule's port.
    fn limit_for_new_flows(&self, rule: &Rule) -> Option<u32> {
        Planned::of(&rule.new_flows(), &self.settings).enforced_rate()
    }

    pub fn is_never_dropped(&self, source: IpAddr, node: &dyn Node) -> bool {
        self.settings.never_drop.iter().any(|net| net.contains(&source))
            || self.settings.exempt_sets.iter().any(|set| node.is_in_set(set, source))
    }

    /// Whether no rule drops the packet's source, or a user has rejected the mitigation of its traffic.
    pub fn is_exempt(&self, packet: &Packet, node: &dyn Node) -> bool {
        self.is_never_dropped(packet.source(), node)
            || self.settings.rejections.iter().any(|rejection| {
                rejection.covers(packet.destination(), packet.protocol(), packet.destination_port())
            })
    }

    pub fn has_receiver(&self, address: IpAddr, port: u16) -> bool {
        self.signs.has(Sign::Serves(address, port))
            || self.signs.has(Sign::Receives(address, port))
            || self.signs.has(Sign::Listened(address, port))
    }

    /// Notes what the node's reaction shows about the packet's address and port.
    pub fn learn(&mut self, packet: &Packet, reaction: Reaction, now: i64) {
        if reaction.is_visible() {
            self.signs.see(Sign::Sends(packet.destination()), now);
        }
        match (reaction, packet.destination_port()) {
            (Reaction::Rejected, _) if packet.protocol() != TCP => self.signs.see(Sign::rejects(packet), now),
            (_, Some(port)) if packet.protocol() == UDP && reaction.is_reply() => {
                self.signs.see(Sign::Serves(packet.destination(), port), now);
            }
            (_, Some(port)) if reaction.is_welcome() => {
                self.signs.see(Sign::Accepts(packet.destination(), port), now)
            }
            _ => {}
        }
    }
}
