//! Uses the nodes' warnings about a protection to explain why a flood is not dropped.

use sluice_flood::detect::{Finding, Witness};
use sluice_problem::Reason;
use sluice_proto::v1::Note;

use crate::fleet_status::FleetStatus;

/// The warnings with which a node arms no defence against some floods, the most far-reaching first.
const OBSTACLES: [Reason; 5] = [
    Reason::Paused,
    Reason::NoFlowEvidence,
    Reason::SourcesTranslated,
    Reason::ChallengeUnanswered,
    Reason::DnsTcpUnreachable,
];
/// An agent's text is cut to this length, so that the message fits an Event.
const MAX_DETAIL_BYTES: usize = 400;

/// Adds the main obstacle to the message of a flood that has no rule.
pub fn add_cause(finding: &mut Finding, protection_uid: &str, status: &FleetStatus) {
    if !finding.patterns.is_empty() {
        return;
    }
    let Some(message) = &mut finding.remainder else { return };
    let is_flooded = |node: &str| match &finding.sole_witness {
        Some(Witness::Node(witness)) => **witness == *node,
        _ => true,
    };

    for obstacle in OBSTACLES {
        for (node, notes) in warnings(protection_uid, status).filter(|(node, _)| is_flooded(node)) {
            if let Some(note) = notes.iter().find(|note| Reason::named(&note.reason) == obstacle) {
                let detail = &note.detail[..note.detail.floor_char_boundary(MAX_DETAIL_BYTES)];
                message.push_str(&format!(". Node {node} reports {obstacle}: {detail}"));
                return;
            }
        }
    }
}

/// Yields each node that runs the protection, and whether a user has paused it.
pub fn pauses<'a>(protection_uid: &str, status: &'a FleetStatus) -> impl Iterator<Item = (&'a str, bool)> {
    warnings(protection_uid, status).map(|(node, notes)| {
        (node.as_str(), notes.iter().any(|note| Reason::named(&note.reason) == Reason::Paused))
    })
}

/// Yields each node that runs the protection, with its warnings.
fn warnings<'a>(
    protection_uid: &str,
    status: &'a FleetStatus,
) -> impl Iterator<Item = (&'a String, &'a [Note])> {
    status
        .nodes
        .iter()
        .filter_map(move |(name, node)| Some((name, &node.policies.get(protection_uid)?.notes[..])))
}

#[cfg(test)]
mod tests {
    use sluice_index::Monotonic;
    use sluice_proto::v1::{Hello, PolicyVerdict, ResourceVerdict, VerdictStage, Verdicts};
    use sluice_status::NodeRegistry;

    use super::*;

    /// Returns the nodes a and b, each with one warning about the protection with the empty uid.
    fn fleet(reasons: [&str; 2]) -> FleetStatus {
        let (mut registry, stage) = (NodeRegistry::default(), VerdictStage::Programmed.into());
        for (name, reason) in ["a", "b"].into_iter().zip(reasons) {
            let notes = vec![Note { reason: reason.into(), detail: "the fix".into() }];
            let policies = vec![PolicyVerdict { stage, notes, ..PolicyVerdict::default() }];
            let plan = ResourceVerdict {
                key: "plan".into(),
                hash: vec![0; 32],
                stage,
                policies,
                ..Default::default()
            };
            registry.connected(name, &Hello::default(), Monotonic(0));
            registry.verdicts(name, &Verdicts { resources: vec![plan], ..Verdicts::default() }, Monotonic(0));
        }
        let mut status = FleetStatus::default();
        status.nodes = registry.nodes().clone();
        status
    }

    #[test]
    fn an_unmitigated_flood_names_the_obstacle_on_its_own_nodes() {
        let explained = "no pattern. Node b reports NoFlowEvidence: the fix";
        for (witness, expected) in [(None, explained), (Some("b"), explained), (Some("a"), "no pattern")] {
            let sole_witness = witness.map(|name| Witness::Node(name.into()));
            let mut finding =
                Finding { remainder: Some("no pattern".into()), sole_witness, ..Finding::default() };
            add_cause(&mut finding, "", &fleet(["GenericFallback", "NoFlowEvidence"]));
            assert_eq!(finding.remainder.as_deref(), Some(expected));
        }
    }
}
