//! Collects the nodes' reports about their own kube-proxy and their draining connections.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use sluice_balance::IdleSlots;
use sluice_index::Snapshot;
use sluice_plan::SlotSet;
use sluice_policy::Balancer;
use sluice_proto::v1::ServiceState;
use sluice_status::NodeRegistry;

use super::backend_health::all_backends;
use crate::planner::ServiceBackends;

/// Returns the state of the Services' backends, by balancer uid. `unhealthy` are the backends that fail the nodes' checks.
pub fn service_backends(
    snapshot: &Snapshot,
    registry: &NodeRegistry,
    unhealthy: &BTreeMap<String, BTreeSet<IpAddr>>,
) -> BTreeMap<String, ServiceBackends> {
    let services = snapshot.balancers.iter().filter(|balancer| balancer.options.service.is_some());
    let mut recovered = recovered(registry);
    let states = services.map(|balancer| {
        let reports = reports(snapshot, registry, balancer);
        let idle: IdleSlots = reports
            .iter()
            .filter(|(_, state)| !state.idle_slots.is_empty())
            .map(|(backend, state)| (*backend, SlotSet(state.idle_slots.clone())))
            .collect();
        let closed = closed(balancer, &reports, unhealthy.get(&balancer.object.uid));
        let recovered = recovered.remove(&balancer.object.uid).unwrap_or_default();
        (balancer.object.uid.clone(), ServiceBackends { closed, idle, recovered })
    });
    states.filter(|(_, state)| *state != ServiceBackends::default()).collect()
}

/// Returns the backends that any connected node has recently led around, by balancer uid.
fn recovered(registry: &NodeRegistry) -> BTreeMap<&String, BTreeSet<IpAddr>> {
    let mut all = BTreeMap::<_, BTreeSet<_>>::new();
    for (uid, state) in
        registry.nodes().values().filter(|node| node.connected).flat_map(|node| node.services.iter())
    {
        for backend in state.recovered_backends.iter().filter_map(|text| text.parse().ok()) {
            all.entry(uid).or_default().insert(backend);
        }
    }
    all
}

/// Returns the report of each backend's own node, if that node is connected.
pub fn reports<'r>(
    snapshot: &Snapshot,
    registry: &'r NodeRegistry,
    balancer: &Balancer,
) -> BTreeMap<IpAddr, &'r ServiceState> {
    let report = |backend: IpAddr| {
        let mut nodes =
            snapshot.backend_nodes.get(&backend)?.iter().filter_map(|name| registry.nodes().get(name));
        Some((backend, nodes.find(|node| node.connected)?.services.get(&balancer.object.uid)?))
    };
    all_backends(snapshot, balancer).filter_map(report).collect()
}

/// Returns the backends whose kube-proxy takes no new connections. If no other backend would be left, all of them keep their slots.
fn closed(
    balancer: &Balancer,
    reports: &BTreeMap<IpAddr, &ServiceState>,
    unhealthy: Option<&BTreeSet<IpAddr>>,
) -> BTreeSet<IpAddr> {
    let weighted =
        balancer.backends.iter().filter(|backend| backend.weight > 0).map(|backend| backend.address);
    let alive = weighted.filter(|backend| unhealthy.is_none_or(|out| !out.contains(backend)));
    let (closed, open): (BTreeSet<_>, BTreeSet<_>) =
        alive.partition(|backend| reports.get(backend).is_some_and(|state| !state.proxy_failure.is_empty()));
    if open.is_empty() { BTreeSet::new() } else { closed }
}
