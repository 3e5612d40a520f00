//! Counts the nodes that an object selects by their progress in enforcing it.

pub(crate) mod diagnose;
mod on_node;
pub(crate) mod rollout;
mod turns;

use std::cell::LazyCell;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::fmt;
use std::sync::Arc;

use sluice_index::{MissingAgent, Monotonic};
use sluice_problem::{Problem, Reason};
use sluice_proto::v1::{Note, PolicyVerdict, VerdictStage};

use crate::input::{Detail, Expected, StatusInput};
use crate::nodes::counters::counters_of;
use crate::nodes::node::{JOINING_MS, NodeState};
use crate::nodes::registry::NodeRegistry;
use crate::progress::on_node::{NodeProgress, node_progress};

/// The message for a node that should run an agent.
pub const NO_AGENT_MESSAGE: &str = "no agent has ever connected from this node, so nothing is enforced on it; if it \
     should not run an agent, exclude it with the Helm value agent.nodeSelector";
/// The maximum number of failing nodes that a status lists.
const MAX_NAMED_NODES: usize = 10;

#[derive(Clone, Debug, Default, PartialEq)]
pub struct NodeCounts {
    pub desired: u32,
    pub programmed: u32,
    pub rejected: u32,
    /// The nodes among `rejected` that enforce this generation on some of its interfaces.
    pub partly_programmed: u32,
    pub unreachable: u32,
    /// The nodes among `unreachable` that Kubernetes reports as down.
    pub down: Vec<Arc<str>>,
    /// The reachable nodes that still enforce an expired filter.
    pub expired_but_active: u32,
    /// The unreachable nodes whose last report has an expired filter.
    pub expired_but_unreachable: u32,
    /// The selected interfaces of all nodes, including missing interfaces.
    pub interfaces_desired: u32,
    /// The interfaces on reachable nodes that have this generation.
    pub interfaces_ready: u32,
    /// Nodes whose last report has some generation of the object on at least one interface.
    pub running: u32,
    /// At most ten.
    pub failing: Vec<NodeProblem>,
    /// Warnings from the nodes that enforce the object, by reason.
    pub notes: BTreeMap<Reason, NodeNote>,
    /// A remark on the nodes that wait for their turn to attach, or an empty string.
    pub turns: String,
    pub dropped_packets: u64,
    pub dropped_per_second: f64,
    pub oversize: u64,
    /// For an address set, the largest kernel memory use on any node.
    pub kernel_bytes: u64,
}

/// Why a node does not enforce an object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeProblem {
    pub node: String,
    pub problem: Problem,
}

impl fmt::Display for NodeProblem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.node, self.problem)
    }
}

/// A warning from one or more nodes, with the first node's message.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeNote {
    pub node: String,
    pub detail: String,
    /// The number of other nodes with the same reason.
    pub others: u32,
}

impl fmt::Display for NodeNote {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let NodeNote { node, detail, others } = self;
        match others {
            0 => write!(f, "{node}: {detail}"),
            1 => write!(f, "{node}: {detail} (and another node)"),
            _ => write!(f, "{node}: {detail} (and {others} more nodes)"),
        }
    }
}

pub fn count_nodes(input: &StatusInput, registry: &NodeRegistry, now: Monotonic) -> NodeCounts {
    let mut counts = NodeCounts { turns: turns::remark(input, registry, now), ..NodeCounts::default() };
    if input.expired_at().is_some() {
        counts.count_expired(input, registry, now);
    }
    counts.note_cni_conflict(input);
    let mut joining = 0;
    let served_since = LazyCell::new(|| registry.served_since(&input.uid, now));
    // A returning node that has not loaded a Service attracts none of its traffic, so it still counts as unreachable. A node with an
    // older generation may attract traffic, so it counts as pending.
    let is_catching_up = |node: &NodeState| {
        input.balancer().is_some_and(|balancer| balancer.is_service)
            && node.policies.get(&input.uid).is_none()
            && node
                .recent_return(now)
                .is_some_and(|returned_at| served_since.is_some_and(|since| since < returned_at))
    };

    for expected in &*input.nodes {
        let Some(node) = registry.nodes().get(&*expected.node) else { continue };
        let progress = match node_progress(input, expected, node, now) {
            NodeProgress::Pending if is_catching_up(node) => {
                NodeProgress::Unreachable("it has returned and is loading its plan".to_owned())
            }
            progress => progress,
        };
        // A node that has confirmed any plan is a member, and counts for all later plans.
        let is_member = node.plan.is_some() || now - node.joined >= JOINING_MS;
        if !is_member && !matches!(progress, NodeProgress::Programmed) {
            joining += 1;
        }
        match progress {
            NodeProgress::Programmed => counts.add_notes(&expected.node, node.policies.get(&input.uid)),
            NodeProgress::Unreachable(_) => counts.note_if_down(input, &expected.node),
            NodeProgress::Pending | NodeProgress::Rejected(..) => {}
        }
        counts.count_drops(input, node, now);
        counts.count_kernel_bytes(input, node);
        counts.count_interfaces(input, node, now);
        counts.add(&expected.node, progress);
    }
    counts.leave_out_joining(joining);

    let is_overdue = |missing: &&MissingAgent| missing.since + JOINING_MS <= input.at;
    for missing in input.missing_agents.iter().filter(is_overdue) {
        counts.add_missing_agent(&missing.node);
        counts.note_if_down(input, &missing.node);
    }
    counts
}

/// Returns the progress and the warnings of an object as if it selected only this node.
pub fn count_node(input: &StatusInput, expected: &Expected, node: &NodeState, now: Monotonic) -> NodeCounts {
    let mut counts = NodeCounts::default();
    counts.note_cni_conflict(input);
    let progress = node_progress(input, expected, node, now);
    if matches!(progress, NodeProgress::Programmed) {
        counts.add_notes(&expected.node, node.policies.get(&input.uid));
    }
    counts.add(&expected.node, progress);
    counts
}

impl NodeCounts {
    fn note_cni_conflict(&mut self, input: &StatusInput) {
        if let Some(conflict) = &input.cni_conflict {
            let note = NodeNote { node: conflict.cni.to_owned(), detail: conflict.message(), others: 0 };
            self.notes.insert(Reason::CniConflict, note);
        }
    }

    /// Adds the node's warnings about the policy.
    fn add_notes(&mut self, node: &str, verdict: Option<&PolicyVerdict>) {
        let notes = verdict.into_iter().flat_map(|verdict| &verdict.notes);
        for (reason, details) in details_by_reason(notes) {
            match self.notes.entry(reason) {
                Entry::Occupied(known) => known.into_mut().others += 1,
                Entry::Vacant(new) => {
                    new.insert(NodeNote { node: node.to_owned(), detail: details.join("; "), others: 0 });
                }
            }
        }
    }

    fn note_if_down(&mut self, input: &StatusInput, node: &Arc<str>) {
        if input.unready_nodes.contains(&**node) {
            self.down.push(node.clone());
        }
    }

    /// Joining nodes do not clear Ready for a fleet that is otherwise programmed. If all nodes are joining, they count.
    fn leave_out_joining(&mut self, joining: u32) {
        let is_rest_programmed =
            self.programmed > 0 && self.programmed + joining == self.desired && self.rejected == 0;
        if joining > 0 && is_rest_programmed {
            self.desired -= joining;
            self.unreachable = 0;
            self.down.clear();
            self.failing.clear();
        }
    }

    fn count_drops(&mut self, input: &StatusInput, node: &NodeState, now: Monotonic) {
        for (_, verdict, total) in counters_of(&node.counters, &input.uid) {
            match verdict {
                "drop" => {
                    self.dropped_packets += total.packets;
                    if node.has_rates(now) {
                        self.dropped_per_second += total.packets_per_second;
                    }
                }
                "oversize" => self.oversize += total.packets,
                _ => {}
            }
        }
    }

    fn count_kernel_bytes(&mut self, input: &StatusInput, node: &NodeState) {
        if let Detail::Set(set) = &input.detail
            && let Some(on_node) = node.sets.get(&set.name)
        {
            self.kernel_bytes = self.kernel_bytes.max(on_node.kernel_bytes);
        }
    }

    fn count_expired(&mut self, input: &StatusInput, registry: &NodeRegistry, now: Monotonic) {
        // A policy that was rejected on one interface may still be enforced on another.
        for (name, node) in
            registry.nodes().iter().filter(|(_, node)| node.policies.get(&input.uid).is_some())
        {
            if !node.is_unreachable(now) {
                self.expired_but_active += 1;
            } else if !input.unready_nodes.contains(name) {
                self.expired_but_unreachable += 1;
            }
        }
    }

    /// Counts the node's interfaces, and the node if it runs the object. An older generation's interfaces are not ready.
    fn count_interfaces(&mut self, input: &StatusInput, node: &NodeState, now: Monotonic) {
        let Some(verdict) = node.policies.get(&input.uid) else { return };
        let ready = u32::try_from(verdict.interfaces.len()).unwrap_or(u32::MAX);
        if ready > 0 || verdict.stage() == VerdictStage::Programmed {
            self.running += 1;
        }
        self.interfaces_desired += verdict.selected_interfaces;
        if verdict.generation == input.generation && !node.is_unreachable(now) {
            self.interfaces_ready += ready;
            if ready > 0 && verdict.stage() == VerdictStage::Rejected {
                self.partly_programmed += 1;
            }
        }
    }

    fn add(&mut self, node: &str, progress: NodeProgress) {
        self.desired += 1;
        match progress {
            NodeProgress::Programmed => self.programmed += 1,
            NodeProgress::Pending => {}
            NodeProgress::Rejected(problem) => {
                self.rejected += 1;
                self.list_as_failing(node, problem);
            }
            NodeProgress::Unreachable(message) => {
                self.unreachable += 1;
                self.list_as_failing(node, Problem::new(Reason::Unreachable, message));
            }
        }
    }

    fn add_missing_agent(&mut self, node: &str) {
        self.desired += 1;
        self.unreachable += 1;
        self.list_as_failing(node, Problem::new(Reason::NoAgent, NO_AGENT_MESSAGE));
    }

    fn list_as_failing(&mut self, node: &str, problem: Problem) {
        if self.failing.len() < MAX_NAMED_NODES {
            self.failing.push(NodeProblem { node: node.to_owned(), problem });
        }
    }
}

fn details_by_reason<'a>(notes: impl Iterator<Item = &'a Note>) -> BTreeMap<Reason, Vec<String>> {
    let mut details: BTreeMap<Reason, Vec<String>> = BTreeMap::new();
    for note in notes {
        let Problem { reason, message } = Problem::received(&note.reason, &note.detail);
        details.entry(reason).or_default().push(message);
    }
    details
}

#[cfg(test)]
mod tests;
