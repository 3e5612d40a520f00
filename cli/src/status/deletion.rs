//! `kubectl sluice confirm-deletion`.

use std::process::ExitCode;

use sluice_problem::Reason;
use sluice_proto::v1::{ListRequest, PolicyStatus};

use crate::args::Connection;
use crate::connect::{answer, connect};
use crate::output::print_line;

/// Confirms a blocked mass deletion, and applies staged deletions to all nodes at once.
pub async fn confirm_deletion(connection: &Connection) -> anyhow::Result<ExitCode> {
    let mut operator = connect(connection).await?;
    // A user may have permission to confirm deletions but not to list policies.
    let before = operator.list_policies(ListRequest::default()).await.ok();
    answer(operator.confirm_deletion(ListRequest::default()).await)?;
    let is_awaited = before.as_ref().is_some_and(|before| before.get_ref().holds_deletion);
    print_line(summary(before.as_ref().map(|before| &before.get_ref().policies[..]), is_awaited))?;
    Ok(ExitCode::SUCCESS)
}

/// Describes the effect of the confirmation. `policies` is the list from before the confirmation, or `None` if the user may not
/// list them. `is_awaited` means that the operator was holding a deletion back.
fn summary(policies: Option<&[PolicyStatus]>, is_awaited: bool) -> String {
    let was_held = is_awaited
        || policies.is_none_or(|policies| {
            policies.iter().any(|policy| Reason::named(&policy.reason) == Reason::MassDeletion)
        });
    let is_being_deleted =
        |policy: &&PolicyStatus| policy.rollout.as_ref().is_some_and(|rollout| rollout.deleted);
    let staged = policies.unwrap_or_default().iter().filter(is_being_deleted);
    let staged: Vec<&str> = staged.map(|policy| policy.name.as_str()).collect();

    let mut effects = Vec::new();
    if was_held {
        effects
            .push("the objects that disappeared from the source are being removed from the nodes".to_owned());
    }
    if !staged.is_empty() {
        effects.push(format!("staged deletions now apply to all nodes at once: {}", staged.join(", ")));
    }
    if effects.is_empty() {
        return "no deletion is waiting for confirmation".to_owned();
    }
    format!("confirmed: {}", effects.join("; "))
}

#[cfg(test)]
mod tests {
    use sluice_proto::v1::RolloutStatus;

    use super::*;

    #[test]
    fn the_summary_covers_mass_and_staged_deletions() {
        assert!(summary(Some(&[]), true).starts_with("confirmed"));
        let summary = |seen: Option<&[PolicyStatus]>| summary(seen, false);
        let policy = |name: &str, reason: &str, deleted| PolicyStatus {
            name: name.to_owned(),
            reason: reason.to_owned(),
            rollout: Some(RolloutStatus { deleted, ..RolloutStatus::default() }),
            ..PolicyStatus::default()
        };
        let stays = policy("a", "RollingOut", false);
        let held = policy("b", "MassDeletion", false);
        let leaves = policy("c", "RollingOut", true);
        assert!(summary(Some(std::slice::from_ref(&stays))).starts_with("no deletion is waiting"));
        let vanished =
            "confirmed: the objects that disappeared from the source are being removed from the nodes";
        assert_eq!(summary(Some(&[stays.clone(), held.clone()])), vanished);
        assert_eq!(summary(None), vanished, "the policies could not be listed");
        let left = "staged deletions now apply to all nodes at once: c";
        assert_eq!(summary(Some(&[stays, leaves.clone()])), format!("confirmed: {left}"));
        assert_eq!(summary(Some(&[held, leaves])), format!("{vanished}; {left}"));
    }
}
