//! Aggregates the nodes' health check reports into the health of each backend.

mod quorum;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use sluice_balance::Rings;
use sluice_index::{Class, Snapshot};
use sluice_plan::{NodePlan, Schema};
use sluice_policy::{Backend, Balancer};
use sluice_proto::v1::BackendHealth;
use sluice_raft::State;
use sluice_status::{NodeRegistry, NodeState};

use crate::planner::{AllRings, FleetPlan};
use quorum::{BackendVotes, unhealthy};

/// What nodes that have not spoken yet said before: the agreed plans have it. Without that whoever comes to decide would give dead
/// backends their connections back.
pub fn restore(registry: &mut NodeRegistry, committed: &State) {
    for (key, plan) in &*committed.classes {
        let schema = Schema::numbered(committed.schema_of(plan));
        let Some(plan) = schema.and_then(|schema| NodePlan::decode(schema, &plan.bytes).ok()) else {
            continue;
        };
        let checked = plan.balancers.parts.iter().filter(|part| part.balances && part.check.is_some());
        let words = checked.flat_map(|part| {
            part.targets.iter().map(|target| BackendHealth {
                policy_uid: part.policy.uid.clone(),
                address: target.backend.to_string(),
                healthy: target.healthy,
                detail: String::new(),
            })
        });
        let words: Vec<BackendHealth> = words.collect();
        let nodes = committed.node_class.iter().filter(|(_, class)| *class == key);
        nodes.for_each(|(node, _)| registry.restore_backend_health(node, &words));
    }
}

/// Once a node has a plan without a check it has ended that: what it found is no word on one that begins later.
pub fn forget_removed_checks(registry: &mut NodeRegistry, fleet_plan: &FleetPlan, name: &str) {
    let Some(node) = registry.nodes().get(name).filter(|node| !node.backends.is_empty()) else { return };
    let confirmed = node.plan.map(|(hash, _)| hash);
    let balances = fleet_plan.degraded.get(name).is_none_or(|degraded| degraded.updates_balancers);
    if confirmed.is_none() || confirmed != fleet_plan.hash_of(name) || !balances {
        return;
    }
    let Snapshot { classes, node_class, .. } = &fleet_plan.snapshot;
    let class = node_class.get(name).and_then(|class| classes.get(class));
    let backends = class.into_iter().flat_map(checked).flat_map(|balancer| {
        let of_balancer = move |backend: &Backend| (balancer.object.uid.clone(), backend.address.to_string());
        balancer.backends.iter().map(of_balancer)
    });
    let backends: BTreeSet<(String, String)> = backends.collect();
    registry.retain_backends(name, |backend| backends.contains(backend));
}

/// By balancer uid, backends that take no connections.
pub type Unhealthy = BTreeMap<String, BTreeSet<IpAddr>>;

/// What the nodes that check a backend say of it. Words about what is no longer checked, or from nodes that no longer
/// balance, do not count; those of unreachable nodes count while nobody else has any, so that a dead backend does not come
/// back with the agent that found it dead.
#[derive(Debug, Default)]
pub struct HealthVotes {
    /// By balancer uid.
    reports: BTreeMap<String, BackendVotes>,
    pub unhealthy: Unhealthy,
}

impl HealthVotes {
    /// `rings` are those in force.
    pub fn count(snapshot: &Snapshot, rings: &AllRings, registry: &NodeRegistry, now: i64) -> HealthVotes {
        let (mut reports, mut last_words) = (BTreeMap::new(), BTreeMap::new());
        let mut all_checked = BTreeMap::new();
        for class in snapshot.classes.values() {
            let balancers: Vec<&Balancer> = checked(class).collect();
            // Thousands of nodes are not looked up for nothing.
            if balancers.is_empty() {
                continue;
            }
            for node in class.nodes.iter().filter_map(|name| registry.nodes().get(name)) {
                // Who was not heard of yet is most likely there, and of the same opinion as before.
                let counts = node.connected || (!node.greeted && !node.is_unreachable(now));
                let reports = if counts { &mut reports } else { &mut last_words };
                balancers.iter().for_each(|balancer| add(reports, balancer, node));
            }
            all_checked.extend(balancers.into_iter().map(|balancer| (&balancer.object.uid, balancer)));
        }
        for (uid, votes) in last_words {
            let reports = reports.entry(uid).or_default();
            for (backend, vote) in votes {
                reports.entry(backend).or_insert(vote);
            }
        }
        let judged = all_checked.into_iter().filter_map(|(uid, balancer)| {
            let unhealthy = unhealthy(balancer, reports.get(uid)?, rings.get(uid));
            (!unhealthy.is_empty()).then(|| (uid.clone(), unhealthy))
        });
        let unhealthy = judged.collect();
        HealthVotes { reports, unhealthy }
    }

    /// Whether a backend is healthy, and why not; `None` before anybody said anything.
    pub fn of(&self, uid: &str, backend: IpAddr) -> Option<(bool, String)> {
        let is_out = self.unhealthy.get(uid).is_some_and(|unhealthy| unhealthy.contains(&backend));
        match self.reports.get(uid).and_then(|said| said.get(&backend)) {
            Some(vote) => Some((!is_out, vote.reason.clone())),
            // It was added, and waits for its first connections.
            None => is_out.then(|| (false, "no node has reached it yet".to_owned())),
        }
    }
}

/// Virtual addresses and ports to which all packets are dropped.
pub fn unserved(rings: &Rings) -> Vec<String> {
    rings.iter().filter(|(_, ring)| ring.is_empty()).map(|(vip, _)| vip.to_string()).collect()
}

/// Whose backends the nodes of this class check.
fn checked(class: &Class) -> impl Iterator<Item = &Balancer> {
    let balancers = class.balancers.iter().filter(|chosen| chosen.balances).map(|chosen| &*chosen.balancer);
    balancers.filter(|balancer| balancer.health_check.is_some())
}

fn add(all: &mut BTreeMap<String, BackendVotes>, balancer: &Balancer, node: &NodeState) {
    let uid = &balancer.object.uid;
    for backend in &balancer.backends {
        let Some(word) = node.backends.get(&(uid.clone(), backend.address.to_string())) else { continue };
        let vote = all.entry(uid.clone()).or_default().entry(backend.address).or_default();
        vote.all += 1;
        if !word.healthy {
            vote.down += 1;
            if vote.reason.is_empty() {
                vote.reason.clone_from(&word.detail);
            }
        }
    }
}
