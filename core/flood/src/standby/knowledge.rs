//! The settings of one guard, and what it has learned about the node. All defences share it.

use std::collections::BTreeMap;
use std::net::IpAddr;

use ipnet::IpNet;
use sluice_plan::Standby;
use sluice_plan::protocol::{TCP, UDP};

use super::answers::Answers;
use super::node::Node;
use super::requests::Requests;
use super::rule::{Rule, Traffic};
use super::senders::Senders;
use super::signs::{Sign, Signs};
use crate::detect::{Rate, Settings};
use crate::mine::{Packet, Reaction};

#[derive(Default)]
pub(super) struct Knowledge {
    pub settings: Standby,
    /// Has only the targets.
    pub targets: Settings,
    pub signs: Signs,
    pub senders: Senders,
    pub answers: Answers,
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

    pub fn divisor(&self, target: IpNet) -> u32 {
        let lowered = self.settings.guard.lowered.iter();
        let own = lowered.filter(|(net, _)| net.contains(&target) || target.contains(net));
        own.map(|(_, divisor)| *divisor).fold(1, u32::max)
    }

    pub fn allows(&self, rule: &Rule) -> bool {
        let Standby { targets, rejections, .. } = &self.settings;
        let needs_retries = rule.traffic == Traffic::ClosedPorts { port: None };
        self.settings.uses(rule.traffic.defence())
            && (!needs_retries || self.settings.uses(Traffic::Junk { port: 0 }.defence()))
            && (targets.is_empty() || targets.iter().any(|net| net.contains(&rule.target)))
            && (rule.is_capacity() || !rejections.iter().any(|rejection| rule.is_rejected(rejection)))
    }

    /// Returns the rate against which the rule's traffic is measured. Forged SYNs and queries would use up a capacity below the threshold.
    pub fn threshold_of(&self, rule: &Rule) -> Rate {
        let threshold = self.threshold(rule.target);
        let per_second = match rule.traffic {
            Traffic::Syns { port: Some(_) } | Traffic::Queries => {
                let service = rule.new_flows();
                let limit = service.limit(&self.settings).filter(|_| service.is_enforced(&self.settings));
                limit.map(|limit| threshold.packets_per_second.min(limit.per_second.into()))
            }
            _ => rule.limit(&self.settings).map(|limit| limit.share_of_source().into()),
        };
        Rate { packets_per_second: per_second.unwrap_or(threshold.packets_per_second), ..threshold }
    }

    pub fn is_never_dropped(&self, packet: &Packet, node: &dyn Node) -> bool {
        let (source, settings) = (packet.source(), &self.settings);
        settings.never_drop.iter().any(|net| net.contains(&source))
            || settings.exempt_sets.iter().any(|set| node.is_in_set(set, source))
    }

    /// Exempt are the sources that no rule drops, and the traffic whose mitigation a user has rejected.
    pub fn is_exempt(&self, packet: &Packet, node: &dyn Node) -> bool {
        self.is_never_dropped(packet, node)
            || self.settings.rejections.iter().any(|rejection| {
                rejection.target.contains(&packet.destination())
                    && rejection.protocol.is_none_or(|protocol| protocol == packet.protocol())
                    && rejection.destination_port.is_none_or(|port| packet.destination_port() == Some(port))
            })
    }

    pub fn has_receiver(&self, address: IpAddr, port: u16) -> bool {
        [Sign::Serves, Sign::Receives, Sign::Listened].iter().any(|sign| self.signs.has(sign(address, port)))
    }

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
