//! Renders the status of an XdpFilter.

use std::collections::BTreeMap;

use sluice_crds::{
    Condition, DroppedSummary, FilterWarning, MAX_WARNINGS, RolloutPhase, RolloutStatus, XdpFilterStatus,
};
use sluice_index::rollout::Phase;
use sluice_lint::Warning;
use sluice_problem::Reason;

use super::conditions::Conditions;
use super::summary::{MESSAGE_CHARS, interface_summary, node_summary};
use crate::input::{FilterInfo, RolloutInfo, StatusInput};
use crate::progress::{NodeCounts, NodeNote};

pub fn filter_status(
    input: &StatusInput,
    filter: &FilterInfo,
    counts: &NodeCounts,
    previous: &[Condition],
    now: jiff::Timestamp,
) -> XdpFilterStatus {
    XdpFilterStatus {
        observed_generation: Some(input.generation),
        conditions: Conditions::new(previous, input.generation, now).of_policy(input, counts),
        hash: input.hash.map(|hash| hash.short()),
        rules: Some(filter.rules),
        nodes: Some(node_summary(counts)),
        interfaces: interface_summary(counts),
        rollout: filter.rollout.as_ref().map(rollout_status),
        dropped: (counts.dropped_packets > 0).then(|| DroppedSummary {
            packets: counts.dropped_packets,
            per_second: counts.dropped_per_second.round() as u64,
            observed_at: now.to_string(),
        }),
        warnings: warnings(&filter.warnings, &counts.notes),
    }
}

pub fn rollout_status(info: &RolloutInfo) -> RolloutStatus {
    let (updated, total) = info.summary.updated;
    let to_u32 = |nodes: usize| u32::try_from(nodes).unwrap_or(u32::MAX);
    RolloutStatus {
        phase: phase(&info.summary.phase),
        wave: info.wave(),
        updated: to_u32(updated),
        total: to_u32(total),
        message: info.message().chars().take(MESSAGE_CHARS).collect(),
    }
}

fn phase(phase: &Phase) -> RolloutPhase {
    match phase {
        Phase::Advancing => RolloutPhase::Advancing,
        Phase::Holding { .. } => RolloutPhase::Holding,
        Phase::Paused => RolloutPhase::Paused,
        Phase::Halted(_) => RolloutPhase::Halted,
        Phase::RolledBack(_) => RolloutPhase::RolledBack,
        Phase::Done => RolloutPhase::Done,
    }
}

/// Lists the nodes' warnings first, because they appear nowhere else. If the list overflows, its last item counts the omitted
/// ones.
pub(super) fn warnings(lints: &[Warning], notes: &BTreeMap<Reason, NodeNote>) -> Vec<FilterWarning> {
    let room = MAX_WARNINGS.saturating_sub(notes.len());
    // On overflow, one place is left for the item that counts the omitted warnings.
    let shown = if lints.len() > room { room.saturating_sub(1) } else { lints.len() };
    let warning = |rule: Option<String>, reason: Reason, message: &str| FilterWarning {
        rule,
        reason: reason.to_string(),
        message: message.chars().take(MESSAGE_CHARS).collect(),
    };
    let notes = notes.iter().map(|(reason, note)| warning(None, *reason, &note.to_string()));
    let rule_warnings =
        lints[..shown].iter().map(|lint| warning(lint.rule.clone(), lint.reason, &lint.message));
    let mut warnings: Vec<FilterWarning> = notes.chain(rule_warnings).collect();
    if lints.len() > shown {
        let message = format!("and {} more: kubectl sluice lint -f shows all", lints.len() - shown);
        warnings.push(FilterWarning { rule: None, reason: "More".to_owned(), message });
    }
    warnings
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn omitted_warnings_are_counted() {
        let warning = |index: usize| Warning {
            rule: Some(format!("r{index}")),
            reason: Reason::Shadowed,
            message: "x".repeat(2 * MESSAGE_CHARS),
        };
        let none = BTreeMap::new();
        let said = |count: usize| warnings(&(0..count).map(warning).collect::<Vec<_>>(), &none);
        assert_eq!(said(16).len(), 16);
        assert_eq!(said(16)[15].reason, "Shadowed");
        let many = said(40);
        assert_eq!((many.len(), many[15].reason.as_str()), (16, "More"));
        assert!(many[15].message.starts_with("and 25 more"), "{}", many[15].message);
        assert_eq!(many[0].message.chars().count(), MESSAGE_CHARS);
        let note = NodeNote { node: "edge-1".to_owned(), ..NodeNote::default() };
        let noted = warnings(&[0, 1].map(warning), &[(Reason::MarkNotPossible, note)].into());
        let reasons: Vec<&str> = noted.iter().map(|warning| warning.reason.as_str()).collect();
        assert_eq!(reasons, ["MarkNotPossible", "Shadowed", "Shadowed"]);
    }
}
