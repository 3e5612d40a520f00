//! Finds the nodes that cannot take part in a search for flows. Only backends without an agent and an upgrade from 0.7.0 need this.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use sluice_balance::rings::Unsearchable;
use sluice_index::Snapshot;
use sluice_plan::Section;
use sluice_raft::Blob;

use super::AllDrains;

/// Marks a store whose drains end by the rules of release 0.8.0. The drains of any other store start again.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct DrainRulesMarker;

impl Blob for DrainRulesMarker {
    const KEY: &'static str = "drains-end-by-strays";
}

/// Returns the state of each load balancer that some class has, by uid.
///
/// A node that is not Ready does not count as old. It may stay off for days, and has lost its flows.
pub(super) fn unsearchable(snapshot: &Snapshot, drains: &AllDrains) -> BTreeMap<String, Unsearchable> {
    let is_old = |node: &String| {
        let capabilities = snapshot.capabilities.get(node).copied().unwrap_or_default();
        !capabilities.sections.contains(Section::Strays) && !snapshot.unready_nodes.contains(node)
    };
    let mut all = BTreeMap::<String, Unsearchable>::new();
    for class in snapshot.classes.values() {
        let has_old_agent = class.nodes.iter().any(is_old);
        for balancer in class.balancers.iter().map(|chosen| &chosen.balancer) {
            let uid = &balancer.object.uid;
            let listed = balancer.backends.iter().map(|backend| backend.address);
            let mut backends = listed.chain(drains.backends(uid));
            let state = all.entry(uid.clone()).or_default();
            state.has_old_agent |= has_old_agent;
            state.has_agentless_backend = balancer.options.service.is_none()
                && backends.any(|backend| !snapshot.backend_nodes.contains_key(&backend));
        }
    }
    all
}
