//! Tests that a new leader plans the same objects from each release's records as that release did.
//!
//! The tables and the order of equal priorities may differ, because the compiler is free to change. `e2e/tests/filter/released_stores.rs` compares their verdicts.

use std::net::IpAddr;

use sluice_index::Index;
use sluice_plan::{NodePlan, PolicyRef, VipRef};

use super::{mitigations, released_store, whole_index, whole_plan};
use crate::planner::{self, BackendStates};
use crate::reconciler::feeds;
use crate::reconciler::mitigations::Mitigations;

/// The contents of a plan that do not depend on the compiler.
#[derive(Debug, PartialEq)]
struct Objects {
    /// Each filter, protection and mitigation with the names of its rules, sorted by name.
    filters: Vec<(PolicyRef, Vec<String>)>,
    /// Each load balancer with its VIPs and backends.
    balancers: Vec<(PolicyRef, Vec<VipRef>, Vec<IpAddr>)>,
    bgp_peers: Vec<String>,
}

impl Objects {
    fn of(plan: NodePlan) -> Objects {
        let balancers = plan.balancers.parts.into_iter().map(|part| {
            let backends = part.targets.iter().map(|target| target.backend).collect();
            (part.policy, part.vips, backends)
        });
        let mut filters =
            Vec::from_iter(plan.filters.parts.into_iter().map(|part| (part.policy, part.rules)));
        filters.sort_by_key(|(policy, _)| policy.name.clone());
        Objects {
            filters,
            balancers: balancers.collect(),
            bgp_peers: plan.bgp_peers.into_iter().map(|peer| peer.uid).collect(),
        }
    }
}

#[tokio::test]
async fn the_records_of_each_release_give_the_nodes_the_same_objects() {
    for release in ["0.2.0", "0.3.0", "0.4.0", "0.5.0", "0.6.0", "0.7.0", "0.8.0"] {
        let store = released_store(release).await;
        // No deadline of the recording has passed when its last mitigation starts.
        let now = mitigations::read(&store).iter().map(|record| record.started).max().unwrap_or(0);
        let mut index = Index::restore(whole_index(&store)).with_contents(feeds::contents(&store));
        index.set_time(now);
        index.set_held_backends(planner::held_backends(&store));
        Mitigations::restore(&store, &mut index, now);
        let planned =
            planner::plan(index.snapshot(), &store, &BackendStates::default(), planner::Recovery::Manual);

        for node in ["edge-1", "edge-2"] {
            // A node that merely keeps its previous plan would prove nothing.
            let keeps_previous = planned
                .degraded
                .get(node)
                .is_some_and(|degraded| degraded.frozen != planner::Frozen::Nothing);
            assert!(!keeps_previous, "{release} {node}");
            let bytes = &planned.classes[&planned.node_class[node]];
            let compiled = NodePlan::decode(sluice_plan::Schema::NEWEST, bytes).unwrap();
            assert_eq!(Objects::of(compiled), Objects::of(whole_plan(&store, node)), "{release} {node}");
        }
    }
}
