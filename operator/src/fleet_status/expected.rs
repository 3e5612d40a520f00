//! Derives from the newest plans the expected state of each object on each node.
//!
//! The result is computed once for those plans and shared by every fleet status built from them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use sluice_lint::Warning;
use sluice_plan::Hash;
use sluice_status::Expected;

use crate::fleet_status::rollout_progress::RolloutTargets;
use crate::planner::{DegradedPlan, FleetPlan};

#[derive(Debug, Default)]
pub struct ExpectedState {
    /// By uid, the nodes that a policy selects and the plan that each must hold.
    policies: BTreeMap<String, Arc<[Expected]>>,
    /// By name, the nodes that need a set and the contents that each must hold.
    sets: BTreeMap<String, Arc<[Expected]>>,
    pub rollouts: RolloutTargets,
    /// Lint warnings, by filter uid.
    pub warnings: BTreeMap<String, Vec<Warning>>,
}

impl ExpectedState {
    pub fn of(fleet_plan: &FleetPlan, warnings: BTreeMap<String, Vec<Warning>>) -> ExpectedState {
        let set = |(name, hash): (&String, &Hash)| (name.clone(), holders(name, *hash, fleet_plan));
        let sets = fleet_plan.set_hashes.iter().map(set).collect();
        ExpectedState {
            policies: policies(fleet_plan),
            sets,
            rollouts: RolloutTargets::of(fleet_plan),
            warnings,
        }
    }

    pub fn policy(&self, uid: &str) -> Arc<[Expected]> {
        self.policies.get(uid).cloned().unwrap_or_default()
    }

    pub fn set(&self, name: &str) -> Arc<[Expected]> {
        self.sets.get(name).cloned().unwrap_or_default()
    }
}

/// The facts about a node that all policies of its class share.
struct Member<'a> {
    node: Arc<str>,
    plan: Hash,
    degraded: Option<&'a DegradedPlan>,
}

impl<'a> Member<'a> {
    fn of(node: &str, fleet_plan: &'a FleetPlan) -> Member<'a> {
        Member {
            node: node.into(),
            // A node without any plan yet has nothing that it could confirm.
            plan: fleet_plan.hash_of(node).unwrap_or_default(),
            degraded: fleet_plan.degraded.get(node),
        }
    }
}

/// Returns, by uid, the nodes that each policy selects, sorted by name.
fn policies(fleet_plan: &FleetPlan) -> BTreeMap<String, Arc<[Expected]>> {
    let mut policies: BTreeMap<&str, Vec<Expected>> = BTreeMap::new();
    for (key, class) in &fleet_plan.snapshot.classes {
        let members: Vec<_> = class.nodes.iter().map(|node| Member::of(node, fleet_plan)).collect();
        let filters = class.filters.iter().map(|filter| &filter.object);
        let balancers = class.balancers.iter().filter(|chosen| chosen.balances);
        let balancers = balancers.map(|chosen| &chosen.balancer.object);
        let peers = class.bgp_peers.iter().map(|peer| &peer.object);

        for object in filters.chain(balancers).chain(peers) {
            let withheld = |degraded: &DegradedPlan| degraded.of_policy(&object.uid);
            let unfit = fleet_plan.unfit.get(&(key.clone(), object.uid.clone()));
            let nodes = members.iter().map(|member| Expected {
                node: member.node.clone(),
                plan: member.plan,
                generation: Some(object.generation),
                withheld: unfit.cloned().or_else(|| member.degraded.and_then(withheld)).map(Box::new),
            });
            policies.entry(&object.uid).or_default().extend(nodes);
        }
    }

    let in_order = |mut nodes: Vec<Expected>| {
        nodes.sort_by(|a, b| a.node.cmp(&b.node));
        nodes.into()
    };
    policies.into_iter().map(|(uid, nodes)| (uid.to_owned(), in_order(nodes))).collect()
}

/// Returns the nodes that need the set, each with the reason if it does not get these contents.
fn holders(name: &str, contents: Hash, fleet_plan: &FleetPlan) -> Arc<[Expected]> {
    let expected = |node: &String| {
        let outgrown = fleet_plan.earlier_sets.get(node).and_then(|earlier| earlier.withheld(name));
        let has_plan = fleet_plan.hash_of(node).is_some();
        let without_plan = if has_plan { None } else { fleet_plan.degraded.get(node) };
        let withheld = without_plan.and_then(DegradedPlan::of_all).or(outgrown).map(Box::new);
        Expected { node: node.as_str().into(), plan: contents, withheld, ..Expected::default() }
    };
    let nodes: BTreeSet<_> =
        fleet_plan.node_class.keys().chain(&fleet_plan.snapshot.placeholder_nodes).collect();
    nodes.into_iter().filter(|node| fleet_plan.holds(node, name)).map(expected).collect()
}
