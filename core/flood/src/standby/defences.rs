//! One module for each defence, with its trigger, its safety check, its end and its thresholds.
//!
//! * `weight` is the trigger. It returns how much a sample counts towards the excess of its kind.
//! * `propose` is the safety check. It returns the rule for an excess that has tripped, unless that rule could drop clients.
//! * Every rule ends with its flood. Its trickle lifts it, unless the defence passes a check of its own to [`Armed::ended_by`].

pub(super) mod dns_truncation;
pub(super) mod heavy_sources;
pub(super) mod no_receiver;
mod out_of_state_tcp;
mod reflection;
pub(super) mod retry_test;
pub(super) mod syn_challenge;

use super::armed::Armed;
use super::case::Case;
use super::excess::Excess;
use super::node::NodeSample;
use super::rule::Traffic;
use crate::mine::Reaction;

pub(super) fn weight(traffic: Traffic, sample: &NodeSample, excess: &mut Excess, now: i64) -> f64 {
    match (traffic, sample.packet.reaction()) {
        (Traffic::EchoRequests, _) => 1.0,
        (Traffic::Syns { .. }, _) => syn_challenge::weight(sample, excess, now),
        // The node has only forwarded the packet.
        (_, Reaction::Unknown) => 0.0,
        (Traffic::Junk { .. }, reaction) => retry_test::weight(reaction),
        (_, reaction) => f64::from(!reaction.is_reply()),
    }
}

/// Returns the safe rules, the mildest first.
pub(super) fn propose(case: &mut Case) -> Vec<Armed> {
    Vec::from_iter(match case.proposal.rule.traffic {
        Traffic::Syns { .. } => syn_challenge::propose(case),
        Traffic::SynAcks | Traffic::Segments { .. } => out_of_state_tcp::propose(case),
        Traffic::Replies { .. } => reflection::propose(case),
        Traffic::Fragments => reflection::propose_for_fragments(case),
        Traffic::ClosedPorts { port } => no_receiver::propose(case, port),
        Traffic::Protocol(number) => no_receiver::propose_for_protocol(case, number),
        Traffic::Queries => dns_truncation::propose(case),
        Traffic::Junk { .. } => {
            let Some(test) = retry_test::propose(case) else { return Vec::new() };
            let ban = heavy_sources::ban(&case.proposal, case.known);
            return ban.map(|ban| ban.rule(case.now)).into_iter().chain([test]).collect();
        }
        Traffic::HeavySources { .. } => heavy_sources::propose(case),
        Traffic::EchoRequests => Some(case.rule()),
        Traffic::NewFlows { .. } | Traffic::Requests { .. } | Traffic::FairShare { .. } => None,
    })
}
