//! Counts the DNS queries of unproven sources, and starts a trial of the truncation where TCP port 53 works.

use std::net::IpAddr;

use super::Guard;
use crate::mine::{DNS_PORT, Packet, Reaction, has_recurring_flows, reflector_port};
use crate::standby::armed::Proposal;
use crate::standby::node::{Node, NodeSample, Treatment};
use crate::standby::rule::{Rule, Traffic};
use crate::standby::signs::Sign;
use crate::standby::truncation::Truncation;
use crate::standby::waiting::Wait;

impl Guard {
    /// Takes a sample of a new flow that no armed rule matches. The server's reaction does not matter, because it answers forged
    /// queries too.
    pub(super) fn count_query(&mut self, sample: &NodeSample, node: &impl Node, now: i64) {
        let (packet, address) = (&sample.packet, sample.packet.destination());
        let rule = Rule { target: address.into(), traffic: Traffic::Queries };
        if !rule.matches(packet)
            || sample.is_at_backend
            || sample.flow.is_none()
            || reflector_port(packet).is_some()
        {
            return;
        }
        if let Some(trial) = self.armed.iter_mut().find(|armed| armed.rule == rule) {
            return trial.add(sample);
        }
        let counts =
            matches!(sample.treatment, Treatment::Passed | Treatment::Balanced | Treatment::OverCapacity)
                && self.allows(&rule)
                && !self.signs.has(Sign::NeedsNoTruncation(address))
                && !self.is_never_dropped(packet, node)
                && node.trust_age(sample).is_none();
        let load = sample.load(self.threshold_of(&rule));
        if counts && let Some(excess) = self.excess(packet, rule.traffic, Wait::Kernel, now) {
            excess.add(sample.clone(), now, load);
        }
    }

    /// Takes a packet that a filter has dropped, or that the node has ignored or rejected.
    pub(super) fn note_failure(&mut self, packet: &Packet, now: i64) {
        if packet.is_syn() && packet.destination_port() == Some(DNS_PORT) {
            self.signs.see(Sign::BlocksDnsOverTcp(packet.destination()), now);
        }
    }

    /// Also raises or clears the warning.
    pub(super) fn is_tcp_blocked(&mut self, address: IpAddr, node: &impl Node, now: i64) -> bool {
        let signs @ [blocks, warning] = [Sign::BlocksDnsOverTcp(address), Sign::CannotTruncate(address)];
        match self.signs.has(blocks) {
            true if node.has_dns_over_tcp_clients(address)
                && !self.signs.has(Sign::LosesResolvers(address)) =>
            {
                signs.into_iter().for_each(|sign| self.signs.forget(sign))
            }
            true => self.signs.confirm(warning, now),
            false => {}
        }
        self.signs.has(blocks)
    }

    /// Returns `None` if truncation does not suit the flood.
    pub(super) fn trial(&mut self, proposal: &Proposal, node: &impl Node, now: i64) -> Option<Truncation> {
        let (Proposal { rule, samples, began, .. }, address) = (proposal, proposal.rule.target.addr());
        let is_forwarded = samples.iter().any(|sample| {
            sample.treatment == Treatment::Balanced
                || sample.flow.is_some_and(|flow| node.reaction(flow, 0) == Reaction::Unknown)
        });
        // The node cannot tell whether the server wants the lasting flows that it only forwards.
        let may_be_wanted =
            is_forwarded && has_recurring_flows(&Vec::from_iter(samples.iter().map(|one| &one.packet)));
        if may_be_wanted || !node.serves_dns_over_tcp(address) || self.is_tcp_blocked(address, node, now) {
            self.signs.confirm(Sign::NeedsNoTruncation(address), now);
            return None;
        }
        let wait = if self.mistakes.contains_key(rule) { Wait::SlowApplication } else { Wait::Application };
        Some(Truncation::new(self.senders.clients(rule, *began), wait, is_forwarded, now))
    }
}
