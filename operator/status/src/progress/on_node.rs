//! Determines how far one node is in enforcing an object.

use sluice_index::Monotonic;
use sluice_problem::{Problem, Reason};
use sluice_proto::v1::VerdictStage;

use crate::input::{Detail, Expected, StatusInput};
use crate::nodes::node::{NodeState, RejectedResource, SetOnNode};

pub(crate) enum NodeProgress {
    Programmed,
    Pending,
    Rejected(Problem),
    Unreachable(String),
}

impl NodeProgress {
    /// Explains that a node with the newest load balancer version still uses old backends, because it gets no newer plan.
    fn with_former_backends(self) -> NodeProgress {
        let consequence = "unhealthy backends are not removed on this node until this is fixed";
        match self {
            // A conflict with the CNI removes the load balancer.
            NodeProgress::Rejected(problem) if problem.reason != Reason::CniConflict => {
                NodeProgress::Rejected(problem.within(consequence))
            }
            other => other,
        }
    }
}

impl Expected {
    pub(crate) fn withheld(&self) -> Option<NodeProgress> {
        self.withheld.as_deref().cloned().map(NodeProgress::Rejected)
    }
}

/// Returns the progress of an object on a node that it selects.
pub(crate) fn node_progress(
    input: &StatusInput,
    expected: &Expected,
    node: &NodeState,
    now: Monotonic,
) -> NodeProgress {
    match &input.detail {
        Detail::Set(set) => set_on_node(node.sets.get(&set.name), expected, node, now),
        Detail::BgpPeer(_) => unserved(node, now).unwrap_or_else(|| session_on_node(input, expected, node)),
        Detail::Filter(_)
        | Detail::Balancer(_)
        | Detail::Protection(_)
        | Detail::Mitigation(_)
        | Detail::AddressPool(_) => policy_on_node(input, expected, node, now),
    }
}

/// Returns the progress of a node that gets no plans, because it is ahead of the store or unreachable.
fn unserved(node: &NodeState, now: Monotonic) -> Option<NodeProgress> {
    if let Some(why) = &node.ahead {
        return Some(NodeProgress::Rejected(Problem::new(Reason::EpochAhead, why.clone())));
    }
    if !node.is_unreachable(now) {
        return None;
    }
    Some(NodeProgress::Unreachable(node.unreachable_message()))
}

/// Returns the reason why the operator does not send the newest version to a connected node, if there is one.
fn obstacle(expected: &Expected, node: &NodeState) -> Option<NodeProgress> {
    match node.outdated_agent() {
        Some(message) => Some(NodeProgress::Rejected(Problem::new(Reason::AgentOutdated, message))),
        None => expected.withheld(),
    }
}

fn set_on_node(
    set: Option<&SetOnNode>,
    expected: &Expected,
    node: &NodeState,
    now: Monotonic,
) -> NodeProgress {
    if let Some(progress) = unserved(node, now) {
        return progress;
    }
    if let Some(set) = set {
        if let Some(rejection) = &set.rejected
            && rejection.hash == expected.plan
        {
            return rejected(rejection);
        }
        if set.programmed == Some(expected.plan) {
            return NodeProgress::Programmed;
        }
    }
    obstacle(expected, node).unwrap_or(NodeProgress::Pending)
}

fn session_on_node(input: &StatusInput, expected: &Expected, node: &NodeState) -> NodeProgress {
    let session = node
        .bgp
        .iter()
        .find(|session| session.peer_uid == input.uid && session.generation == input.generation);
    match session {
        Some(session) if !session.failure.is_empty() => {
            NodeProgress::Rejected(Problem::new(Reason::SessionDown, session.failure.clone()))
        }
        Some(session) if session.is_established => NodeProgress::Programmed,
        Some(_) => NodeProgress::Pending,
        None => match &node.rejected {
            Some(rejection) => rejected(rejection),
            None => obstacle(expected, node).unwrap_or(NodeProgress::Pending),
        },
    }
}

fn rejected(rejection: &RejectedResource) -> NodeProgress {
    NodeProgress::Rejected(rejection.problem.clone())
}

fn policy_on_node(
    input: &StatusInput,
    expected: &Expected,
    node: &NodeState,
    now: Monotonic,
) -> NodeProgress {
    if let Some(progress) = unserved(node, now) {
        return progress;
    }
    let has_plan = node.plan.is_some_and(|(hash, _)| hash == expected.plan);
    // A lost store may have used the same generation for another version.
    let is_from_this_store =
        has_plan || node.epoch.is_none_or(|epoch| epoch.incarnation >= input.incarnation);
    let verdict = node
        .policies
        .get(&input.uid)
        .filter(|verdict| is_from_this_store && verdict.generation == input.generation);

    // The generation also counts in an older plan, or if a newer plan was rejected, because those differ only in other objects.
    if verdict.is_some_and(|verdict| verdict.stage() == VerdictStage::Programmed) {
        let has_health_checks = input.balancer().is_some_and(|balancer| balancer.checked);
        if !has_health_checks {
            return NodeProgress::Programmed;
        }
        // Health checks change the backends through new plans, so the node must also be able to load those.
        let failure = match &node.rejected {
            // Any rejected plan counts here, because each failed backend produces a new plan.
            Some(rejection) if !has_plan => Some(rejected(rejection)),
            _ => obstacle(expected, node),
        };
        return failure.map_or(NodeProgress::Programmed, NodeProgress::with_former_backends);
    }

    if let Some(rejection) = &node.rejected
        && rejection.hash == expected.plan
    {
        return rejected(rejection);
    }
    match verdict {
        Some(verdict) if verdict.stage() == VerdictStage::Rejected => {
            NodeProgress::Rejected(Problem::received(&verdict.reason, &verdict.detail))
        }
        // The node's plan does not report this generation, so it is not known to be enforced.
        _ => obstacle(expected, node).unwrap_or(NodeProgress::Pending),
    }
}
