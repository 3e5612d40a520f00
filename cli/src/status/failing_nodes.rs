//! Selects the failing nodes that `status` lists below a policy's message, so that no node appears twice.

use sluice_crds::reason;
use sluice_proto::v1::{FailingNode, PolicyStatus};

/// With these reasons, the operator ends the message with the first failing node.
const REASONS_THAT_NAME_A_NODE: [&str; 4] =
    [reason::BLOCKED, reason::REJECTED, reason::SESSION_DOWN, reason::UNREACHABLE];
/// The number of rejecting nodes that the operator names in the message of a halted rollout.
const NAMED_REJECTIONS: usize = 3;

/// Returns the failing nodes whose failure the policy's message does not describe.
pub fn not_in_message(policy: &PolicyStatus) -> Vec<&FailingNode> {
    if REASONS_THAT_NAME_A_NODE.contains(&policy.reason.as_str()) {
        return policy.failing.iter().skip(1).collect();
    }
    if !is_halted_by_rejections(policy) {
        return policy.failing.iter().collect();
    }

    let mut unnamed = Vec::new();
    let mut named_rejections = 0;
    for failing in &policy.failing {
        if is_rejection(failing) && named_rejections < NAMED_REJECTIONS {
            named_rejections += 1;
        } else {
            unnamed.push(failing);
        }
    }
    unnamed
}

fn is_halted_by_rejections(policy: &PolicyStatus) -> bool {
    policy.reason == reason::HALTED
        && policy.rollout.as_ref().is_some_and(|rollout| rollout.halted_by_rejections)
}

fn is_rejection(failing: &FailingNode) -> bool {
    failing.reason != reason::UNREACHABLE && failing.reason != reason::NO_AGENT
}

#[cfg(test)]
mod tests {
    use sluice_proto::v1::RolloutStatus;

    use super::*;

    /// Returns the listed nodes of a policy on which `a` is unreachable and `b` to `e` have rejected it.
    fn listed(policy_reason: &str, halted_by_rejections: bool) -> String {
        let failing = ["a", "b", "c", "d", "e"].map(|node| FailingNode {
            node: node.to_owned(),
            reason: if node == "a" { reason::UNREACHABLE } else { "TooManyFilters" }.to_owned(),
            message: String::new(),
        });
        let policy = PolicyStatus {
            reason: policy_reason.to_owned(),
            failing: failing.into(),
            rollout: Some(RolloutStatus { halted_by_rejections, ..RolloutStatus::default() }),
            ..PolicyStatus::default()
        };
        not_in_message(&policy).iter().map(|failing| failing.node.as_str()).collect()
    }

    #[test]
    fn the_first_failing_node_is_left_out_only_if_the_message_names_it() {
        assert_eq!(listed(reason::REJECTED, false), "bcde");
        assert_eq!(listed(reason::UNREACHABLE, false), "bcde");
        assert_eq!(listed(reason::PENDING, false), "abcde");
    }

    #[test]
    fn a_rollout_that_rejections_have_halted_names_three_of_them() {
        assert_eq!(listed(reason::HALTED, true), "ae");
        assert_eq!(listed(reason::HALTED, false), "abcde", "another gate");
        assert_eq!(listed(reason::INVALID, true), "abcde", "the message is about a later generation");
    }
}
