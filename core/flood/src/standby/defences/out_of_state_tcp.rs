//! Drops the TCP segments of unknown connections. A segment counts if the node has not answered it.

use sluice_abi::packet_class;

use crate::standby::armed::Armed;
use crate::standby::defence::{Arrival, Case, Defence, Suspicion, main_port};
use crate::standby::knowledge::Knowledge;
use crate::standby::node::{Node, NodeSample};
use crate::standby::signs::Sign;
use crate::standby::traffic::Traffic;
use crate::standby::waiting::Wait;

#[derive(Default)]
pub struct OutOfStateTcp;

impl Defence for OutOfStateTcp {
    fn suspect(&self, arrival: &Arrival, knowledge: &Knowledge, _: &dyn Node) -> Option<Suspicion> {
        let traffic = if arrival.has_passed_as(packet_class::SYN_ACK) {
            Traffic::SynAcks
        } else if arrival.has_passed_as(packet_class::SEGMENT) {
            Traffic::Segments { port: None }
        } else {
            return None;
        };
        Some(Suspicion::of(knowledge.rule_for_network(&arrival.sample.packet, traffic)?, Wait::Kernel))
    }

    fn narrow(&self, wide: Traffic, samples: &mut Vec<NodeSample>) -> Traffic {
        match wide {
            Traffic::Segments { .. } => Traffic::Segments { port: main_port(samples) },
            _ => wide,
        }
    }

    fn propose(&self, case: &mut Case) -> Option<Armed> {
        sees_answers(case).then(|| case.armed_rule())
    }
}

/// Whether the node would see an answer to the flood.
///
/// A server may answer by a path that the node does not record, so the node must have sent from the attacked address.
pub fn sees_answers(case: &Case) -> bool {
    let has_sent_from = |address| case.knowledge.signs.has(Sign::Sends(address));
    case.proposal
        .samples
        .iter()
        .any(|sample| sample.flow.is_none() || has_sent_from(sample.packet.destination()))
}
