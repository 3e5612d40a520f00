//! Finds the backends whose own node has rejected the balancer. Such a node removes no tunnel headers, so it serves no client.

use std::collections::BTreeMap;
use std::net::IpAddr;

use sluice_balance::leader::needing_first_report;
use sluice_index::{Monotonic, Snapshot};
use sluice_proto::v1::VerdictStage;
use sluice_status::{NodeRegistry, NodeState};

use super::all_backends;
use crate::planner::AllRings;

/// Returns those backends by balancer uid, each with a message. `rings` are the committed ones.
pub fn refusals(
    snapshot: &Snapshot,
    rings: &AllRings,
    registry: &NodeRegistry,
    now: Monotonic,
) -> BTreeMap<String, BTreeMap<IpAddr, String>> {
    let mut all = BTreeMap::new();
    for balancer in &snapshot.balancers {
        let uid = &balancer.object.uid;
        let needing_report = needing_first_report(balancer, rings.get(uid), snapshot.held_backends.get(uid));
        let mut refused = BTreeMap::new();
        for backend in all_backends(snapshot, balancer) {
            let Some(names) = snapshot.backend_nodes.get(&backend) else { continue };
            let refusal_of = |name: &String| {
                let node = registry.nodes().get(name)?;
                let is_awaited =
                    !node.reported && !node.is_unreachable(now) && needing_report.contains(&backend);
                match rejection(name, node, uid) {
                    None if is_awaited => Some(format!("node {name} has not reported yet")),
                    message => message,
                }
            };
            // While an address moves between nodes, one node that runs the balancer is enough.
            let Some(messages) = names.iter().map(refusal_of).collect::<Option<Vec<String>>>() else {
                continue;
            };
            if let Some(first) = messages.into_iter().next() {
                refused.insert(backend, first);
            }
        }
        if !refused.is_empty() {
            all.insert(uid.clone(), refused);
        }
    }
    all
}

/// Describes the node's rejection of the balancer. Returns `None` if the node still runs a version on some interface.
fn rejection(name: &str, node: &NodeState, uid: &str) -> Option<String> {
    let verdict = node.policies.get(uid)?;
    if verdict.stage() != VerdictStage::Rejected || !verdict.interfaces.is_empty() {
        return None;
    }
    Some(format!("node {name} rejected the load balancer: {}: {}", verdict.reason, verdict.detail))
}
