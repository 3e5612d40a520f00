//! Passes new flows on to their counts, and arms the limit of a service that exceeds its capacity.

use sluice_plan::protocol::TCP;

use super::Guard;
use crate::detect::Rate;
use crate::mine::repeats_contents;
use crate::standby::armed::Proposal;
use crate::standby::node::{Node, NodeSample, Treatment};
use crate::standby::rule::{Rule, Traffic};

impl Guard {
    /// Takes any sample as it arrives.
    pub(super) fn count_arrival(&mut self, sample: &NodeSample, node: &impl Node, now: i64) {
        let packet = &sample.packet;
        let Some(rule) = Rule::for_new_flows(packet) else { return };
        let has_capacity = rule.limit(&self.settings).is_some();
        if let Some(armed) = self.armed.iter_mut().find(|armed| armed.rule == rule) {
            if matches!(sample.treatment, Treatment::OverCapacity | Treatment::Passed) {
                armed.add(sample);
            }
            return;
        }
        // A port that has served no new flow may be the node's own end of a download.
        let is_service = has_capacity || self.crowds.knows(&rule);
        let is_new = match sample.treatment {
            Treatment::Passed => has_capacity,
            // The sample is a SYN that reuses the ports of an earlier connection.
            Treatment::Wanted if packet.protocol() == TCP => is_service,
            Treatment::Wanted => is_service && sample.flow.is_some_and(|flow| node.is_one_sided(flow)),
            _ => false,
        };
        if is_new && !self.is_never_dropped(packet, node) {
            self.crowds.add(rule, sample, &self.settings, now);
        }
    }

    /// Takes a new flow that the node has served. Without a capacity only those count, because other rules see to the rest.
    pub(super) fn count_served(&mut self, sample: &NodeSample, arrived: i64) {
        if let Some(rule) =
            Rule::for_new_flows(&sample.packet).filter(|rule| rule.limit(&self.settings).is_none())
        {
            self.crowds.add(rule, sample, &self.settings, arrived);
        }
    }

    pub(super) fn arm_capacities(&mut self, elapsed: i64, now: i64) {
        for proposal in self.crowds.tick(&self.settings, elapsed, now) {
            if let Some(ban) = self.senders.ban(&proposal).filter(|ban| self.repeats_a_new_request(ban)) {
                self.arm(ban, now);
            }
            self.arm(proposal, now);
        }
    }

    /// A new resolver or NAT also sends much from one address. Its requests differ from each other, or clients send them too.
    fn repeats_a_new_request(&self, ban: &Proposal) -> bool {
        let (packets, usual) =
            (Vec::from_iter(ban.samples.iter().map(|one| &one.packet)), self.requests.before(ban));
        let is_usual =
            |one: &&NodeSample| packets.iter().any(|own| own.payload.bytes() == one.packet.payload.bytes());
        let is_udp = packets.iter().all(|packet| packet.protocol() != TCP);
        is_udp && repeats_contents(&packets) && !usual.is_empty() && !usual.iter().any(is_usual)
    }

    /// Returns the rate against which the rule's traffic is measured. Forged SYNs and queries would use up a capacity below the threshold.
    pub(super) fn threshold_of(&self, rule: &Rule) -> Rate {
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
}
