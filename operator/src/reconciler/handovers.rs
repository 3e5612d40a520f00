//! Keeps a load balancer on a deselected node until its traffic has moved to other nodes.
//!
//! Otherwise the packets that still arrive would reach the node's stack, where kube-proxy or a listener resets their connections.

use std::collections::{BTreeMap, BTreeSet};

use sluice_index::{Class, Monotonic, Snapshot};
use sluice_status::NodeRegistry;

use crate::planner::FleetPlan;

/// The duration of a handover after the node has confirmed its plan. A candidate needs less to take over a VIP on a LAN.
const HANDOVER_MS: i64 = 2_500;
/// The duration of a handover if the node does not confirm its plan.
const MAX_HANDOVER_MS: i64 = 15_000;

/// The running handovers, by node.
#[derive(Default)]
pub struct Handovers(BTreeMap<String, Handover>);

#[derive(Default)]
struct Handover {
    balancer_uids: BTreeSet<String>,
    /// In monotonic milliseconds.
    ends_at: Monotonic,
}

impl Handovers {
    /// Begins a handover for each load balancer that a node loses from `before` to `after`. Returns true if there is any.
    pub fn begin(&mut self, before: &Snapshot, after: &Snapshot, now: Monotonic) -> bool {
        let existing: BTreeSet<&String> =
            after.balancers.iter().map(|balancer| &balancer.object.uid).collect();
        // Many nodes move between the same two classes.
        let mut lost_by_classes = BTreeMap::new();
        let mut has_begun = false;
        for (node, new) in &after.node_class {
            let Some(old) = before.node_class.get(node).filter(|old| *old != new) else { continue };
            let lost: &BTreeSet<String> = lost_by_classes.entry((old, new)).or_insert_with(|| {
                let lost = &selected(&before.classes[old]) - &selected(&after.classes[new]);
                lost.intersection(&existing).map(|uid| (*uid).clone()).collect()
            });
            if !lost.is_empty() {
                let handover = self.0.entry(node.clone()).or_default();
                handover.balancer_uids.extend(lost.iter().cloned());
                handover.ends_at = now + MAX_HANDOVER_MS;
                has_begun = true;
            }
        }
        has_begun
    }

    /// Ends the handovers that are over. Returns true if there is any.
    pub fn advance(&mut self, registry: &NodeRegistry, plans: &FleetPlan, now: Monotonic) -> bool {
        let before = self.0.len();
        self.0.retain(|name, handover| {
            let node = registry.nodes().get(name);
            let has_confirmed =
                node.is_some_and(|node| node.plan.map(|(hash, _)| hash) == plans.hash_of(name));
            if has_confirmed {
                handover.ends_at = handover.ends_at.min(now + HANDOVER_MS);
            }
            now < handover.ends_at
        });
        self.0.len() < before
    }

    pub fn next_end(&self) -> Option<Monotonic> {
        self.0.values().map(|handover| handover.ends_at).min()
    }

    pub fn by_node(&self) -> BTreeMap<String, BTreeSet<String>> {
        self.0.iter().map(|(node, handover)| (node.clone(), handover.balancer_uids.clone())).collect()
    }
}

/// Returns the uids of the balancers that the class balances and is not handing over.
fn selected(class: &Class) -> BTreeSet<&String> {
    let chosen = class.balancers.iter().filter(|chosen| chosen.balances && !chosen.hands_over);
    chosen.map(|chosen| &chosen.balancer.object.uid).collect()
}
