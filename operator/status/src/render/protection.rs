//! Renders the statuses of an XdpProtection and its XdpMitigations.

use sluice_crds::{Condition, DroppedSummary, MAX_WARNINGS, XdpMitigationStatus, XdpProtectionStatus};
use sluice_flood::mitigation::{Mitigation, MitigationPhase};
use sluice_problem::Reason;

use super::conditions::{Conditions, FIXED_GENERATION};
use super::filter::warnings;
use super::summary::{interface_summary, node_summary};
use crate::input::{ProtectionInfo, StatusInput};
use crate::mitigation::record_status;
use crate::nodes::upstream::UpstreamInfo;
use crate::progress::NodeCounts;

pub fn protection_status(
    input: &StatusInput,
    info: &ProtectionInfo,
    counts: &NodeCounts,
    previous: &[Condition],
    now: jiff::Timestamp,
) -> XdpProtectionStatus {
    XdpProtectionStatus {
        observed_generation: Some(input.generation),
        conditions: Conditions::new(previous, input.generation, now).of_policy(input, counts),
        nodes: Some(node_summary(counts)),
        interfaces: interface_summary(counts),
        active_mitigations: Some(info.active_mitigations),
        warnings: info.warning().into_iter().chain(warnings(&[], &counts.notes)).take(MAX_WARNINGS).collect(),
    }
}

pub fn mitigation_status(
    input: &StatusInput,
    record: &Mitigation,
    counts: &NodeCounts,
    previous: &[Condition],
    now: jiff::Timestamp,
) -> XdpMitigationStatus {
    let mut status = record_status(record);
    if let Some(upstream) = &mut status.upstream
        && record.phase == MitigationPhase::Announced
    {
        let UpstreamInfo { sent_to, problem, .. } = input.upstream.clone();
        let is_ready = problem.is_none();
        let sent = format!("announced to {}{}", sent_to.join(", "), input.upstream.remark());
        let (why, message) =
            problem.map_or((Reason::Programmed, sent), |problem| (problem.reason, problem.message));
        upstream.announced_to = sent_to;
        status.message = (why == Reason::NotAnnounced).then(|| message.clone());
        status.conditions =
            Conditions::new(previous, FIXED_GENERATION, now).conclude(input, is_ready, why, message);
    }
    if !record.is_on_nodes() {
        return status;
    }
    let packets = counts.dropped_packets.max(record.dropped);
    let per_second = counts.dropped_per_second.round() as u64;
    XdpMitigationStatus {
        dropped: (packets > 0).then(|| DroppedSummary { packets, per_second, observed_at: now.to_string() }),
        nodes: Some(node_summary(counts)),
        conditions: Conditions::new(previous, FIXED_GENERATION, now).of_nodes(input, counts),
        ..status
    }
}
