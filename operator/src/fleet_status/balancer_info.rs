//! Collects the state of a balancer's backends for its status.

use std::collections::BTreeMap;
use std::net::IpAddr;

use sluice_balance::Drains;
use sluice_crds::BackendHealth;
use sluice_policy::Balancer;
use sluice_status::{BackendInfo, BalancerInfo};

use super::backend_health::{HealthVotes, unserved};
use crate::planner::FleetPlan;

pub fn balancer_info(balancer: &Balancer, fleet_plan: &FleetPlan, votes: &HealthVotes) -> BalancerInfo {
    let uid = &balancer.object.uid;
    let info = |address: IpAddr, drains_until: Option<i64>| {
        let (health, message) = match votes.of(uid, address) {
            Some((true, message)) => (BackendHealth::Healthy, message),
            Some((false, message)) => (BackendHealth::Unhealthy, message),
            None if balancer.is_checked() => (BackendHealth::Unknown, String::new()),
            None => (BackendHealth::Healthy, String::new()),
        };
        let backend = BackendInfo { address, health, message };
        match drains_until {
            Some(deadline) => backend.draining(deadline),
            None => backend,
        }
    };
    let mut deadlines = last_deadlines(fleet_plan.drains.get(uid));
    // A backend that only gave some slots to another is in full service.
    let backends = balancer
        .backends
        .iter()
        .map(|backend| {
            info(backend.address, deadlines.remove(&backend.address).filter(|_| backend.weight == 0))
        })
        .collect();
    let has_no_endpoints = balancer.backends.iter().all(|backend| backend.weight == 0);
    BalancerInfo {
        ports: balancer.ports.iter().map(|port| port.name.clone()).collect(),
        backends,
        removed: deadlines.into_iter().map(|(address, deadline)| info(address, Some(deadline))).collect(),
        checked: balancer.is_checked(),
        unserved: fleet_plan.rings.get(uid).map(unserved).unwrap_or_default(),
        empty_service: balancer.options.service.clone().filter(|_| has_no_endpoints),
        failing: votes.failing_in_use(balancer),
    }
}

/// Returns the time at which each draining backend loses its last slot.
fn last_deadlines(drains: &Drains) -> BTreeMap<IpAddr, i64> {
    let mut deadlines = BTreeMap::new();
    for entry in drains.values().flatten().flat_map(|drain| &drain.previous) {
        let deadline = deadlines.entry(entry.backend).or_insert(entry.deadline);
        *deadline = entry.deadline.max(*deadline);
    }
    deadlines
}
