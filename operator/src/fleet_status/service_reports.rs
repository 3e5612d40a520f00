//! Collects the nodes' reports about their own kube-proxy and their draining connections.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use sluice_compile::balance::IdleSlots;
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
        let closed = closed(
            balancer,
            &proxy_failures(snapshot, registry, balancer, &reports),
            unhealthy.get(&balancer.object.uid),
        );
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

/// Returns the failure of each weighted backend whose kube-proxy takes no new connections. A missing kube-proxy counts only if
/// another backend has one, because the cluster may use a replacement.
pub fn proxy_failures(
    snapshot: &Snapshot,
    registry: &NodeRegistry,
    balancer: &Balancer,
    reports: &BTreeMap<IpAddr, &ServiceState>,
) -> BTreeMap<IpAddr, String> {
    let weighted =
        balancer.backends.iter().filter(|backend| backend.weight > 0).map(|backend| backend.address);
    let names = weighted.clone().filter_map(|backend| snapshot.backend_nodes.get(&backend)).flatten();
    let is_expected = names.filter_map(|name| registry.nodes().get(name)).any(|node| node.has_kube_proxy);
    let states = weighted.filter_map(|backend| Some((backend, reports.get(&backend)?)));
    let failing = states
        .filter(|(_, state)| !state.proxy_failure.is_empty() && (is_expected || !state.proxy_is_absent));
    failing.map(|(backend, state)| (backend, state.proxy_failure.clone())).collect()
}

/// Returns the backends whose kube-proxy takes no new connections. If no other backend would be left, all of them keep their slots.
fn closed(
    balancer: &Balancer,
    failures: &BTreeMap<IpAddr, String>,
    unhealthy: Option<&BTreeSet<IpAddr>>,
) -> BTreeSet<IpAddr> {
    let weighted =
        balancer.backends.iter().filter(|backend| backend.weight > 0).map(|backend| backend.address);
    let alive = weighted.filter(|backend| unhealthy.is_none_or(|out| !out.contains(backend)));
    let (closed, open): (BTreeSet<_>, BTreeSet<_>) =
        alive.partition(|backend| failures.contains_key(backend));
    if open.is_empty() { BTreeSet::new() } else { closed }
}

#[cfg(test)]
mod tests {
    use sluice_proto::v1::{Hello, Report, ServiceStates};

    use super::*;
    use crate::fleet_status::backend_health::tests::balancer;

    #[test]
    fn a_node_without_kube_proxy_loses_its_slots_only_to_a_node_that_has_one() {
        let mut service = balancer(false);
        service.options.service = Some("shop".to_owned());
        let (mut snapshot, mut registry) = (Snapshot::default(), NodeRegistry::default());
        for (name, backend) in ["a", "b"].into_iter().zip(&service.backends) {
            snapshot.backend_nodes.insert(backend.address, vec![name.to_owned()]);
            registry.connected(name, &Hello::default(), 0);
        }
        let (policy_uid, proxy_failure) = (service.object.uid.clone(), "refused".to_owned());
        let absent =
            ServiceState { policy_uid, proxy_failure, proxy_is_absent: true, ..ServiceState::default() };
        snapshot.balancers.push(service.into());
        for (node, services, has_kube_proxy, expected) in
            [("a", vec![absent], false, 0), ("b", vec![], true, 1)]
        {
            let services = Some(ServiceStates { services, has_kube_proxy });
            registry.report(node, &Report { services, ..Report::default() }, 0);
            let states = service_backends(&snapshot, &registry, &BTreeMap::new());
            assert_eq!(states.values().flat_map(|state| &state.closed).count(), expected);
        }
    }
}
