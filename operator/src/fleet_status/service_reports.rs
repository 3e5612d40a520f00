//! Collects the evidence about the backends of Services from the nodes' reports and the Node objects.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use sluice_balance::leader::{Evidence, PodLosses, Sightings};
use sluice_balance::rings::LiveBackends;
use sluice_index::{Monotonic, Snapshot};
use sluice_plan::protocol::{TCP, UDP};
use sluice_policy::{Balancer, Tunnel};
use sluice_proto::v1::{ProxyRules, ServiceState};
use sluice_status::{NodeRegistry, NodeState};

use super::backend_health::{HealthVotes, all_backends};
use crate::planner::{AllRings, placement};

pub struct ServiceReports<'a> {
    snapshot: &'a Snapshot,
    /// The committed rings.
    rings: &'a AllRings,
    registry: &'a NodeRegistry,
    pod_losses: &'a PodLosses,
    now: Monotonic,
    /// Some node has kube-proxy. Otherwise the cluster uses a replacement.
    expects_kube_proxy: bool,
    expects_cilium: bool,
    /// By balancer uid.
    sightings: BTreeMap<&'a str, Sightings>,
}

impl<'a> ServiceReports<'a> {
    pub fn of(
        snapshot: &'a Snapshot,
        rings: &'a AllRings,
        registry: &'a NodeRegistry,
        pod_losses: &'a PodLosses,
        now: Monotonic,
    ) -> ServiceReports<'a> {
        let connected = || voters(snapshot, registry);
        let expects_kube_proxy = connected().any(|node| node.has_kube_proxy == Some(true));
        let expects_cilium = connected().any(|node| node.has_cilium);
        let sightings = sightings(snapshot, registry);
        ServiceReports {
            snapshot,
            rings,
            registry,
            pod_losses,
            now,
            expects_kube_proxy,
            expects_cilium,
            sightings,
        }
    }

    /// Returns the state of the live backends, by balancer uid.
    pub fn backends(&self, votes: &HealthVotes) -> BTreeMap<String, LiveBackends> {
        let no_backends = BTreeSet::new();
        let no_sightings = Sightings::default();
        let states = self.snapshot.balancers.iter().map(|balancer| {
            let uid = balancer.object.uid.as_str();
            let unhealthy = votes.unhealthy.get(uid).unwrap_or(&no_backends);
            let sightings = self.sightings.get(uid).unwrap_or(&no_sightings);
            let mut live = LiveBackends::of(
                self.evidence(balancer),
                unhealthy,
                votes.disputed(uid),
                sightings,
                self.without_strays(balancer),
            );
            live.serving.extend(self.snapshot.facts_of(balancer).terminating_nodes.difference(unhealthy));
            live.closed.extend(self.shutting_down(balancer, unhealthy));
            live.departed = self.departed(balancer);
            (uid.to_owned(), live)
        });
        states.filter(|(_, state)| *state != LiveBackends::default()).collect()
    }

    /// Returns the evidence about each backend of a Service that can reach a pod. It is empty for static backends.
    pub fn evidence(&self, balancer: &Balancer) -> BTreeMap<IpAddr, Evidence> {
        if balancer.options.service.is_none() {
            return BTreeMap::new();
        }
        let uid = balancer.object.uid.as_str();
        let rings = self.rings.get(uid);
        let is_local = has_local_policy(self.snapshot, balancer);
        let placement = placement(self.snapshot, balancer);
        let weighted = BTreeSet::from_iter(
            balancer.backends.iter().filter(|backend| backend.weight > 0).map(|backend| backend.address),
        );

        let of_backend = |backend: IpAddr| {
            let mut evidence = Evidence {
                is_spare: !weighted.contains(&backend),
                is_leaving: !balancer.backends.iter().any(|listed| listed.address == backend),
                is_new_service: rings.is_none(),
                is_in_use: rings
                    .is_some_and(|rings| rings.values().any(|ring| ring.backends().contains(&backend))),
                is_silent: self.sightings.get(uid).is_some_and(|sightings| sightings.is_silent(backend)),
                has_confirmed: Some(false),
                has_lost_pods: self.pod_losses.is_recent(uid, backend, self.now.0),
                ..Evidence::default()
            };
            if let Some((name, node)) = self.node(backend) {
                evidence.is_agent_unreachable = node.is_unreachable(self.now);
                evidence.is_shutting_down = self.is_shutting_down(name, node);
                evidence.lacks_rules =
                    node.services.get(uid).is_some_and(|state| state.rules() == ProxyRules::Missing);
                evidence.has_confirmed = has_confirmed(node, balancer, self.now);
                evidence.proxy = self.proxy(node, uid);
                evidence.is_unready = self.snapshot.unready_nodes.contains(name);
                evidence.lacks_pod_network = self.snapshot.nodes_without_pod_network.contains(name);
                evidence.is_avoidable = !is_local
                    && placement.heeds_cordon(evidence.is_in_use)
                    && self.snapshot.cordoned_nodes.contains(name)
                    && has_tunnel(node, balancer, backend);
            }
            (backend, evidence)
        };
        let backends = all_backends(self.snapshot, balancer);
        backends.filter(|backend| !is_local || weighted.contains(backend)).map(of_backend).collect()
    }

    /// Whether the agent has exited on a node that is out of service.
    fn is_shutting_down(&self, name: &str, node: &NodeState) -> bool {
        let has_left = !node.connected && (node.greeted || node.is_unreachable(self.now));
        has_left && self.snapshot.is_out_of_service(name)
    }

    /// Returns the backends of a Service that are shutting down after a drain.
    ///
    /// A node that has failed is not Ready either, and it may return from a partition with an outdated kube-proxy.
    fn departed(&self, balancer: &Balancer) -> BTreeSet<IpAddr> {
        if balancer.options.service.is_none() || self.snapshot.cordoned_nodes.is_empty() {
            return BTreeSet::new();
        }
        let has_departed = |backend: &IpAddr| {
            self.node(*backend).is_some_and(|(name, node)| {
                self.snapshot.cordoned_nodes.contains(name) && self.is_shutting_down(name, node)
            })
        };
        all_backends(self.snapshot, balancer).filter(has_departed).collect()
    }

    /// Returns the static backends that drain because their machine shuts down. They keep serving if a VIP has no other.
    fn shutting_down(&self, balancer: &Balancer, unhealthy: &BTreeSet<IpAddr>) -> BTreeSet<IpAddr> {
        if balancer.options.service.is_some() {
            return BTreeSet::new();
        }
        let addresses = balancer.backends.iter().map(|backend| backend.address);
        let leaving = BTreeSet::from_iter(addresses.filter(|backend| self.has_announced_shutdown(*backend)));
        let has_other_backend = |vip: &IpAddr| {
            balancer.backends_of(*vip).any(|other| {
                other.weight > 0 && !leaving.contains(&other.address) && !unhealthy.contains(&other.address)
            })
        };
        if balancer.addresses.iter().all(has_other_backend) { leaving } else { BTreeSet::new() }
    }

    pub fn has_announced_shutdown(&self, backend: IpAddr) -> bool {
        self.node(backend).is_some_and(|(_, node)| node.is_shutting_down)
    }

    pub fn is_cordoned(&self, backend: IpAddr) -> bool {
        self.node(backend).is_some_and(|(name, _)| self.snapshot.cordoned_nodes.contains(name))
    }

    /// Returns a connected backend's own report on the load balancer.
    pub fn report(&self, backend: IpAddr, uid: &str) -> Option<&ServiceState> {
        let (_, node) = self.node(backend).filter(|(_, node)| node.connected)?;
        node.services.get(uid)
    }

    /// Returns the node with this address. While an address moves, a connected node goes first.
    fn node(&self, backend: IpAddr) -> Option<(&'a String, &'a NodeState)> {
        let names = self.snapshot.backend_nodes.get(&backend)?.iter();
        names
            .filter_map(|name| Some((name, &**self.registry.nodes().get(name)?)))
            .max_by_key(|(_, node)| node.connected)
    }

    /// Returns the backends whose node reports no flows outside its own slots, each with a protocol.
    fn without_strays(&self, balancer: &Balancer) -> BTreeSet<(IpAddr, u8)> {
        let mut backends = BTreeSet::new();
        for backend in all_backends(self.snapshot, balancer) {
            let has_reported = |node: &NodeState| node.connected && node.has_kube_proxy.is_some();
            let Some((_, node)) = self.node(backend).filter(|(_, node)| has_reported(node)) else { continue };
            let state = node.services.get(&balancer.object.uid);
            if !state.is_some_and(|state| state.has_tcp_strays) {
                backends.insert((backend, TCP));
            }
            if !state.is_some_and(|state| state.has_udp_strays) {
                backends.insert((backend, UDP));
            }
        }
        backends
    }

    /// Returns the state of the node's kube-proxy or Cilium, or `None` while the node has not reported the expected one.
    fn proxy(&self, node: &NodeState, uid: &str) -> Option<Result<(), String>> {
        if let Some(state) = node.services.get(uid)
            && !state.proxy_failure.is_empty()
            && (self.expects_kube_proxy || !state.proxy_is_absent)
        {
            return Some(Err(state.proxy_failure.clone()));
        }
        let awaits_cilium = self.expects_cilium && !node.has_cilium;
        let awaits_kube_proxy = self.expects_kube_proxy && node.has_kube_proxy != Some(true);
        if awaits_cilium || awaits_kube_proxy { None } else { Some(Ok(())) }
    }
}

/// Returns the Services with the policy Local.
pub fn local_services(snapshot: &Snapshot) -> Vec<&Balancer> {
    snapshot
        .balancers
        .iter()
        .map(AsRef::as_ref)
        .filter(|balancer| has_local_policy(snapshot, balancer))
        .collect()
}

/// Only a Service with the policy Local has a health port.
fn has_local_policy(snapshot: &Snapshot, balancer: &Balancer) -> bool {
    snapshot.facts_of(balancer).health_port != 0
}

/// Returns the connected nodes. An agent may outlive its Node object, but it then has no class and the others ignore its pings.
fn voters<'a>(snapshot: &Snapshot, registry: &'a NodeRegistry) -> impl Iterator<Item = &'a NodeState> {
    let nodes = registry
        .nodes()
        .iter()
        .filter(|(name, node)| node.connected && snapshot.node_class.contains_key(*name));
    nodes.map(|(_, node)| &**node)
}

/// Adds up the connected nodes' reports about other nodes, by balancer uid.
fn sightings<'a>(snapshot: &Snapshot, registry: &'a NodeRegistry) -> BTreeMap<&'a str, Sightings> {
    let mut all = BTreeMap::<&str, Sightings>::new();
    for (uid, state) in voters(snapshot, registry).flat_map(|node| node.services.iter()) {
        let sightings = all.entry(uid).or_default();
        for backend in state.silent_backends.iter().filter_map(|text| text.parse().ok()) {
            sightings.add_silent(backend);
        }
        for backend in state.recovered_backends.iter().filter_map(|text| text.parse().ok()) {
            sightings.add_bypassed(backend);
        }
    }
    if all.is_empty() {
        return all;
    }

    for class in snapshot.classes.values() {
        let nodes = class.nodes.iter().filter_map(|name| registry.nodes().get(name));
        let count = nodes.filter(|node| node.connected).count();
        for chosen in class.balancers.iter().filter(|chosen| chosen.balances) {
            if let Some(sightings) = all.get_mut(chosen.balancer.object.uid.as_str()) {
                sightings.voters += count;
            }
        }
    }
    all
}

/// Whether the node reaches another backend through the tunnel, or has no result yet.
///
/// A node without a tunnel gives up its VIPs with its slots, which ends their connections.
fn has_tunnel(node: &NodeState, balancer: &Balancer, node_address: IpAddr) -> bool {
    if balancer.options.tunnel == Tunnel::None {
        return false;
    }
    let vote_on = |address: IpAddr| node.backends.get(&(balancer.object.uid.clone(), address.to_string()));
    let others = balancer.backends.iter().filter(|backend| backend.address != node_address);
    let mut votes = others.filter_map(|backend| vote_on(backend.address)).peekable();
    votes.peek().is_none() || votes.any(|vote| vote.healthy)
}

/// Whether the node has confirmed the balancer's current generation.
///
/// Returns `None` if the node is about to confirm the balancer. That holds for a connected node that has not rejected its plan, and
/// for a node that has yet to connect to a new leader.
fn has_confirmed(node: &NodeState, balancer: &Balancer, now: Monotonic) -> Option<bool> {
    let generation = node.policies.get(&balancer.object.uid).map(|result| result.generation);
    if generation == Some(balancer.object.generation) {
        return Some(true);
    }
    let may_answer =
        if node.greeted { node.connected && node.rejected.is_none() } else { !node.is_unreachable(now) };
    if may_answer { None } else { Some(false) }
}

#[cfg(test)]
mod tests {
    use sluice_index::ServiceFacts;
    use sluice_proto::v1::{Hello, Report, ServiceState, ServiceStates};

    use super::*;
    use crate::fleet_status::backend_health::tests::balancer;

    /// Returns a Service whose nodes a and b have these numbers of ready pods.
    fn with_pods(ready: [u16; 2], health_port: u16) -> Snapshot {
        let (mut service, mut snapshot) = (balancer(false), Snapshot::default());
        service.options.service = Some("shop".to_owned());
        service.backends.truncate(2);
        for ((name, weight), backend) in ["a", "b"].into_iter().zip(ready).zip(&mut service.backends) {
            backend.weight = weight;
            snapshot.node_class.insert(name.to_owned(), String::new());
            snapshot.backend_nodes.insert(backend.address, vec![name.to_owned()]);
        }
        snapshot
            .service_facts
            .insert("/shop".to_owned(), ServiceFacts { health_port, ..ServiceFacts::default() });
        snapshot.balancers.push(service.into());
        snapshot
    }

    fn connected_nodes() -> NodeRegistry {
        let mut registry = NodeRegistry::default();
        for name in ["a", "b"] {
            registry.connected(name, &Hello::default(), Monotonic(0));
        }
        registry
    }

    #[test]
    fn a_node_whose_last_pod_is_replaced_waits_until_its_check_could_have_failed() {
        let (registry, rings) = (connected_nodes(), AllRings::new());
        for (case, health_port, history, expected) in [
            ("the last pod is replaced", 30_000, [[1, 1], [0, 1], [1, 1]], 1),
            ("no other node has a pod", 30_000, [[1, 1], [0, 1], [1, 0]], 0),
            ("another pod stays ready", 30_000, [[2, 1], [1, 1], [2, 1]], 0),
            ("the node gets its first pod", 30_000, [[0, 1], [0, 1], [1, 1]], 0),
            ("the policy is Cluster", 0, [[1, 1], [0, 1], [1, 1]], 0),
        ] {
            let [first, second, last] = history.map(|ready| with_pods(ready, health_port));
            let mut losses = PodLosses::default();
            losses.update(&local_services(&first), &local_services(&second), 0);
            losses.update(&local_services(&second), &local_services(&last), 1_000);
            let closed = |now| {
                let states = ServiceReports::of(&last, &rings, &registry, &losses, now)
                    .backends(&HealthVotes::default());
                states.values().flat_map(|state| &state.closed).count()
            };
            assert_eq!([1_000, 3_999, 4_000].map(Monotonic).map(closed), [expected, expected, 0], "{case}");
            if expected > 0 {
                assert_eq!([1_000, 4_000].map(|now| losses.next_expiry(now)), [Some(4_000), None]);
            }
        }
    }

    #[test]
    fn a_node_keeps_its_udp_sessions_while_its_terminating_pod_serves() {
        for is_terminating in [true, false] {
            let mut snapshot = with_pods([0, 1], 30_000);
            let node = snapshot.balancers[0].backends[0].address;
            let facts = snapshot.service_facts.get_mut("/shop").unwrap();
            facts.terminating_nodes.extend(is_terminating.then_some(node));
            let states = ServiceReports::of(
                &snapshot,
                &AllRings::new(),
                &connected_nodes(),
                &PodLosses::default(),
                Monotonic(0),
            )
            .backends(&HealthVotes::default());
            assert_eq!(states.values().any(|state| state.serving.contains(&node)), is_terminating);
        }
    }

    #[test]
    fn a_node_whose_object_is_gone_has_no_vote() {
        let (mut snapshot, mut registry) = (with_pods([1, 1], 0), connected_nodes());
        let Balancer { object, backends, .. } = &*snapshot.balancers[0];
        let state = ServiceState {
            policy_uid: object.uid.clone(),
            silent_backends: vec![backends[0].address.to_string()],
            ..ServiceState::default()
        };
        let services = Some(ServiceStates { services: vec![state], ..ServiceStates::default() });
        registry.report("b", &Report { services, ..Report::default() }, Monotonic(0));
        assert_eq!(sightings(&snapshot, &registry).len(), 1);
        snapshot.node_class.remove("b");
        assert!(sightings(&snapshot, &registry).is_empty());
    }

    #[test]
    fn a_node_without_kube_proxy_loses_its_slots_only_to_a_node_that_has_one() {
        let (snapshot, mut registry) = (with_pods([1, 1], 0), connected_nodes());
        let (policy_uid, proxy_failure) = (snapshot.balancers[0].object.uid.clone(), "refused".to_owned());
        let absent =
            ServiceState { policy_uid, proxy_failure, proxy_is_absent: true, ..ServiceState::default() };
        for (node, services, has_kube_proxy, expected) in
            [("a", vec![absent], false, 0), ("b", vec![], true, 1)]
        {
            let services = Some(ServiceStates { services, has_kube_proxy, ..ServiceStates::default() });
            registry.report(node, &Report { services, ..Report::default() }, Monotonic(0));
            let states = ServiceReports::of(
                &snapshot,
                &AllRings::new(),
                &registry,
                &PodLosses::default(),
                Monotonic(0),
            )
            .backends(&HealthVotes::default());
            assert_eq!(states.values().flat_map(|state| &state.closed).count(), expected);
        }
    }
}
