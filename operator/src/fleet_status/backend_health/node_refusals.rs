//! Finds the backends whose own node has rejected the balancer. Such a node removes no tunnel headers, so it serves no client.

use std::collections::BTreeMap;
use std::net::IpAddr;

use sluice_balance::leader::needing_first_report;
use sluice_index::Snapshot;
use sluice_proto::v1::VerdictStage;
use sluice_status::{NodeRegistry, NodeState};

use super::all_backends;
use crate::planner::AllRings;

/// Returns those backends by balancer uid, each with a message. `rings` are the committed ones.
pub fn refusals(
    snapshot: &Snapshot,
    rings: &AllRings,
    registry: &NodeRegistry,
    now: i64,
) -> BTreeMap<String, BTreeMap<IpAddr, String>> {
    let mut all = BTreeMap::new();
    for balancer in &snapshot.balancers {
        let uid = &balancer.object.uid;
        let needing_report = needing_first_report(balancer, rings.get(uid), snapshot.held_backends.get(uid));
        let refused = all_backends(snapshot, balancer).filter_map(|backend| {
            let messages = snapshot.backend_nodes.get(&backend)?.iter().map(|name| {
                let node = registry.nodes().get(name)?;
                let waits = !node.reported && !node.is_unreachable(now) && needing_report.contains(&backend);
                rejection(name, node, uid)
                    .or_else(|| waits.then(|| format!("node {name} has not reported yet")))
            });
            // While an address moves between nodes, one node that runs the balancer is enough.
            Some((backend, messages.collect::<Option<Vec<String>>>()?.into_iter().next()?))
        });
        let refused: BTreeMap<IpAddr, String> = refused.collect();
        if !refused.is_empty() {
            all.insert(uid.clone(), refused);
        }
    }
    all
}

fn rejection(name: &str, node: &NodeState, uid: &str) -> Option<String> {
    let verdict = node.policies.get(uid)?;
    (verdict.stage() == VerdictStage::Rejected && verdict.interfaces.is_empty())
        .then(|| format!("node {name} rejected the load balancer: {}: {}", verdict.reason, verdict.detail))
}
