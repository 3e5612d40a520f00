//! Drops the UDP replies that nobody asked for, and then their later fragments. A reply counts if it is amplified or has no receiver.

use sluice_abi::packet_class;

use super::no_receiver::find_receivers;
use crate::mine::{is_amplified, ranked, reflector_port};
use crate::standby::armed::Armed;
use crate::standby::defence::{Arrival, Case, Defence, Suspicion};
use crate::standby::knowledge::Knowledge;
use crate::standby::node::{Node, NodeSample};
use crate::standby::rule::Rule;
use crate::standby::traffic::Traffic;
use crate::standby::waiting::Wait;

#[derive(Default)]
pub struct Reflection;

impl Defence for Reflection {
    fn suspect(&self, arrival: &Arrival, knowledge: &Knowledge, _: &dyn Node) -> Option<Suspicion> {
        let packet = &arrival.sample.packet;
        let is_reflected = arrival.passed_udp_port().is_some_and(|port| {
            reflector_port(packet).is_some()
                && (is_amplified(packet) || !knowledge.has_receiver(packet.destination(), port))
        });
        let traffic = if is_reflected {
            Traffic::Replies { source_port: None }
        } else if arrival.has_passed_as(packet_class::LATER_FRAGMENT) {
            Traffic::Fragments
        } else {
            return None;
        };
        Some(Suspicion::of(knowledge.rule_for_network(packet, traffic)?, Wait::Kernel))
    }

    /// Each kind of reflector gets a rule of its own, the most frequent first.
    fn narrow(&self, wide: Traffic, samples: &mut Vec<NodeSample>) -> Traffic {
        if wide == Traffic::Fragments {
            return wide;
        }
        let ports = ranked(samples.iter().map(|sample| sample.packet.source_port()));
        let source_port = ports.first().and_then(|(port, _)| *port);
        samples.retain(|sample| sample.packet.source_port() == source_port);
        Traffic::Replies { source_port }
    }

    fn spares_one_way_senders(&self, rule: &Rule) -> bool {
        rule.traffic == Traffic::Fragments
    }

    fn propose(&self, case: &mut Case) -> Option<Armed> {
        let is_safe = if case.proposal.rule.traffic == Traffic::Fragments {
            has_rule_for_first_parts(case)
        } else {
            let assumes_receivers = false;
            let receivers = find_receivers(case, |packet| !is_amplified(packet), assumes_receivers)?;
            receivers.packets * 2 < case.proposal.samples.len()
        };
        is_safe.then(|| case.armed_rule())
    }
}

/// Whether another rule at the target drops the first fragments. Later fragments get no rule without one, because those of large one-way
/// datagrams look like reflected ones.
fn has_rule_for_first_parts(case: &Case) -> bool {
    let mut others = case.armed.iter().filter(|other| other.rule.overlaps(&case.proposal.rule.target));
    others.any(|other| matches!(other.rule.traffic, Traffic::Replies { .. } | Traffic::ClosedPorts { .. }))
}
