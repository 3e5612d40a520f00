//! Explains why an object is or is not enforced on one node.

use sluice_index::Monotonic;
use sluice_problem::{Problem, Reason};
use sluice_proto::v1::VerdictStage;

use crate::input::{Detail, Expected, RolloutInfo, StatusInput};
use crate::nodes::node::NodeState;
use crate::progress::on_node::{NodeProgress, node_progress};

/// The facts about an object and a node.
pub struct DiagnoseInput<'a> {
    pub input: &'a StatusInput,
    pub name: &'a str,
    /// `None` if the node's agent has never connected.
    pub node: Option<&'a NodeState>,
    /// The requirement of the object's selector that the node's labels fail.
    pub mismatch: Option<String>,
    /// The wave that will update the node, and the number of waves.
    pub wave: Option<(usize, usize)>,
    pub now: Monotonic,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeDiagnosis {
    /// The newest generation was read back from the node's kernel.
    pub programmed: bool,
    pub by: ReportedBy,
    pub reason: Reason,
    pub message: String,
    pub enforced: Option<Enforced>,
}

/// The generation that a node enforces.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Enforced {
    pub generation: i64,
    /// When the node first reported it.
    pub since: Monotonic,
}

/// The component that reported the result.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ReportedBy {
    #[default]
    Operator,
    Agent,
}

pub fn diagnose(query: &DiagnoseInput) -> NodeDiagnosis {
    let enforced = enforced(query);
    let Finding { programmed, by, reason, mut message } = find_cause(query);
    if let Some(Enforced { generation, .. }) = enforced
        && !programmed
        && generation != query.input.generation
    {
        let enforced_text = format!("generation {generation}");
        if !message.ends_with(&enforced_text) {
            message.push_str(&format!("; the node enforces {enforced_text}"));
        }
    }
    NodeDiagnosis { programmed, by, reason, message, enforced }
}

/// A [`NodeDiagnosis`] without the generation that the node enforces.
struct Finding {
    programmed: bool,
    by: ReportedBy,
    reason: Reason,
    message: String,
}

impl Finding {
    fn programmed(message: String) -> Finding {
        Finding { programmed: true, by: ReportedBy::Agent, reason: Reason::Programmed, message }
    }

    /// The operator explains why the object is not programmed.
    fn by_operator(reason: Reason, message: String) -> Finding {
        Finding { programmed: false, by: ReportedBy::Operator, reason, message }
    }

    /// The agent explains why the object is not programmed.
    fn by_agent(reason: Reason, message: String) -> Finding {
        Finding { programmed: false, by: ReportedBy::Agent, reason, message }
    }
}

fn find_cause(query: &DiagnoseInput) -> Finding {
    if let Some(finding) = rejected_by_operator(query) {
        return finding;
    }
    let expected = query.input.nodes.iter().find(|expected| *expected.node == *query.name);
    let Some(expected) = expected else { return not_assigned(query) };
    let Some(node) = query.node else { return no_agent() };
    unreachable_agent(node, query.now)
        .or_else(|| assigned_older_generation(query, expected))
        .unwrap_or_else(|| from_report(query, expected, node))
}

fn enforced(query: &DiagnoseInput) -> Option<Enforced> {
    let policies = &query.node?.policies;
    let uid = &query.input.uid;
    let verdict = policies.get(uid).filter(|verdict| verdict.stage() == VerdictStage::Programmed)?;
    Some(Enforced { generation: verdict.generation, since: policies.since(uid)? })
}

/// Reports a rejection by the operator.
fn rejected_by_operator(query: &DiagnoseInput) -> Option<Finding> {
    let Problem { reason, message } = query.input.own_rejection()?.clone();
    Some(Finding::by_operator(reason, message))
}

/// Explains why no plan for the node contains the object.
fn not_assigned(query: &DiagnoseInput) -> Finding {
    if let Some(mismatch) = &query.mismatch {
        let message = format!("its nodeSelector does not select this node: {mismatch}");
        return Finding::by_operator(Reason::NotSelected, message);
    }
    let Some(node) = query.node else { return no_agent() };
    if query.input.expired_at().is_some() {
        return Finding::by_operator(Reason::Expired, expiry_message(query));
    }
    if let Detail::AddressPool(_) = query.input.detail {
        return Finding::by_operator(Reason::Unused, "only the operator uses an address pool".to_owned());
    }
    if let Detail::Set(set) = &query.input.detail {
        let message = match &set.copied_into {
            Some(filter) => format!("it is part of the rules of {filter}: ask about that object"),
            None => "no active filter on this node uses it".to_owned(),
        };
        return Finding::by_operator(Reason::Unused, message);
    }
    unreachable_agent(node, query.now).or_else(|| rolling_out(query)).unwrap_or_else(|| {
        Finding::by_operator(
            Reason::Pending,
            "no plan that includes it has been compiled for this node yet".to_owned(),
        )
    })
}

fn expiry_message(query: &DiagnoseInput) -> String {
    let expired = "it has expired (spec.expiresAt)";
    match enforced(query) {
        Some(_) => format!("{expired}; this node last reported that it still enforces it"),
        None => expired.to_owned(),
    }
}

fn no_agent() -> Finding {
    let message = "no agent has ever connected from this node: check that an agent runs there and can reach the operator";
    Finding::by_operator(Reason::NoAgent, message.to_owned())
}

fn unreachable_agent(node: &NodeState, now: Monotonic) -> Option<Finding> {
    if !node.is_unreachable(now) {
        return None;
    }
    let seconds = (now - node.last_seen) / 1000;
    let message =
        node.refusal.clone().unwrap_or_else(|| format!("its agent has not responded for {seconds} s"));
    Some(Finding::by_operator(Reason::Unreachable, message))
}

fn rolling_out(query: &DiagnoseInput) -> Option<Finding> {
    let Problem { reason, message } = query.input.rollout().and_then(RolloutInfo::unfinished_condition)?;
    let wave_prefix =
        query.wave.map(|(wave, waves)| format!("this node is in wave {wave}/{waves}; currently "));
    Some(Finding::by_operator(reason, wave_prefix.unwrap_or_default() + &message))
}

/// Reports the rollout if the node is still assigned an earlier generation.
fn assigned_older_generation(query: &DiagnoseInput, expected: &Expected) -> Option<Finding> {
    let is_older = expected.generation.is_some_and(|generation| generation != query.input.generation);
    if is_older { rolling_out(query) } else { None }
}

/// Diagnoses a node that is assigned the newest generation, from its agent's report.
fn from_report(query: &DiagnoseInput, expected: &Expected, node: &NodeState) -> Finding {
    let input = query.input;
    match node_progress(input, expected, node, query.now) {
        NodeProgress::Programmed if matches!(input.detail, Detail::BgpPeer(_)) => {
            Finding::programmed("the session is established".to_owned())
        }
        NodeProgress::Programmed => {
            let mut message = "read back from its kernel".to_owned();
            if input.rollout().is_some_and(RolloutInfo::is_deletion) {
                message.push_str("; the object was deleted, and a later wave removes it from this node");
            }
            if let Some(rejection) = &input.rejection {
                message.push_str(&format!("; {}", rejection.message));
            }
            Finding::programmed(message)
        }
        NodeProgress::Rejected(Problem { reason, message })
            if expected.withheld.is_some() || reason == Reason::AgentOutdated =>
        {
            Finding::by_operator(reason, format!("not sent: {message}"))
        }
        NodeProgress::Rejected(Problem { reason, message }) => {
            let is_whole_plan =
                node.rejected.as_ref().is_some_and(|rejection| rejection.hash == expected.plan);
            let summary =
                if is_whole_plan { "the node rejected its whole plan" } else { "the node cannot apply it" };
            Finding::by_agent(reason, format!("{summary}: {message}"))
        }
        NodeProgress::Unreachable(message) => Finding::by_operator(Reason::Unreachable, message),
        NodeProgress::Pending => Finding::by_operator(Reason::Pending, pending_message(expected, node)),
    }
}

fn pending_message(expected: &Expected, node: &NodeState) -> String {
    let waits_for_turn = node.turn_request != 0;
    if waits_for_turn {
        return "the node waits for its turn to attach, because that can reset its link".to_owned();
    }
    let last_confirmed = match &node.plan {
        Some((plan, _)) => format!("the agent last confirmed plan {}", plan.short()),
        None => "the agent has not confirmed a plan yet".to_owned(),
    };
    let connection = if node.connected { "" } else { "; the agent is disconnected" };
    format!("plan {} is pending, {last_confirmed}{connection}", expected.plan.short())
}

#[cfg(test)]
mod tests;
