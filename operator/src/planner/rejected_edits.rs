//! Leaves each node on the running version of the policies whose edits it has rejected.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use sluice_crds::Kind;
use sluice_index::{Class, RejectedEdit, Running};
use sluice_policy::Interfaces;

use super::capabilities::MissingCapability;
use super::classes::Planner;

impl Planner<'_> {
    /// Splits the class by the edits that its nodes have rejected, and plans each part.
    pub(super) fn plan_without_rejected_edits(&mut self, key: &str, class: &Class) {
        let snapshot = self.snapshot;
        let edits_of = |node: &String| snapshot.rejected_edits.get(node).into_iter().flatten();
        let mut parts = BTreeMap::<String, BTreeSet<String>>::new();
        for node in &class.nodes {
            let suffix: String = edits_of(node).map(key_suffix).collect();
            parts.entry(format!("{key}{suffix}")).or_default().insert(node.clone());
        }

        for (key, nodes) in parts {
            let mut part = Class { nodes: nodes.clone(), ..class.clone() };
            // All nodes of a part have rejected the same edits.
            for edit in nodes.first().into_iter().flat_map(edits_of) {
                undo(edit, &mut part);
            }
            part.filters.retain(|filter| !filter.has_ended(snapshot.now));
            self.plan_by_capabilities(&key, &part);
        }

        for node in &class.nodes {
            for edit in edits_of(node) {
                self.report_rejected_edit(node, edit);
            }
        }
    }

    fn report_rejected_edit(
        &mut self,
        node: &str,
        RejectedEdit { rejected, running, problem }: &RejectedEdit,
    ) {
        let uid = rejected.uid.clone();
        if let Running::Filter(filter) = running {
            self.fleet_plan.kept_filters.insert((uid.clone(), filter.object.generation), filter.clone());
        }
        self.withhold(
            node,
            MissingCapability { uid, reason: problem.reason, message: problem.message.clone() },
        );
    }
}

/// Returns the text that distinguishes the class key of the nodes that have rejected this edit.
fn key_suffix(edit: &RejectedEdit) -> String {
    let names =
        if let Running::Interfaces { names, .. } = &edit.running { names.join("+") } else { String::new() };
    format!("-{}-{}{names}", edit.rejected.uid, edit.running.generation())
}

/// Replaces the rejected version in the class with the one that the node runs.
fn undo(edit: &RejectedEdit, class: &mut Class) {
    let position = class.filters.iter().position(|filter| filter.object == edit.rejected);
    let (generation, interfaces) = match &edit.running {
        Running::Filter(running) => {
            if let Some(position) = position {
                class.filters[position] = running.clone();
            }
            return;
        }
        Running::Interfaces { generation, names } => {
            (*generation, Interfaces { names: names.clone(), ..Interfaces::default() })
        }
    };

    if let Some(position) = position {
        let filter = Arc::make_mut(&mut class.filters[position]);
        filter.object.generation = generation;
        let rejected_interfaces = std::mem::replace(&mut filter.interfaces, interfaces.clone());
        // A protection's mitigations run on its interfaces.
        for filter in &mut class.filters {
            if filter.object.kind == Kind::XdpMitigation.name() && filter.interfaces == rejected_interfaces {
                Arc::make_mut(filter).interfaces = interfaces.clone();
            }
        }
    } else if let Some(chosen) =
        class.balancers.iter_mut().find(|chosen| chosen.balancer.object == edit.rejected)
    {
        let balancer = Arc::make_mut(&mut chosen.balancer);
        balancer.object.generation = generation;
        balancer.interfaces = interfaces;
    }
}
