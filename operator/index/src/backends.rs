//! Fills in the backends of load balancers that name a Service, and rejects static backends that are pods.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use ipnet::IpNet;
use sluice_admit::{BackendError, Claim};
use sluice_policy::{Backend, Balancer, Tunnel};

use crate::capacity::fits_within;
use crate::desired::Desired;
use crate::entry::IndexEntry;
use crate::node::KnownNode;
use crate::resolved_service::{ResolvedService, ResolvedServices};
use crate::service::ServiceKey;
use crate::service_backends::{Candidate, cluster_backends, ring_size};
use crate::state::IndexState;

/// The versions of one balancer with their backends.
pub(crate) struct ResolvedBalancer<'a> {
    pub uid: &'a str,
    pub newest: Result<Cow<'a, Balancer>, BackendError>,
    active: Option<Cow<'a, Balancer>>,
    /// The active version with the backends of the last committed plans.
    pub committed: Option<&'a Balancer>,
}

impl ResolvedBalancer<'_> {
    /// If the newest version has no usable backends, only the active version claims its addresses.
    pub fn claim(&self) -> Option<Claim<'_>> {
        let active = self.active.as_deref();
        Some(Claim { newest: self.newest.as_deref().ok().or(active)?, active })
    }

    /// Returns the claim of a balancer that may not grow. It still follows its endpoints if that takes no more room.
    pub fn claim_without_growth(&self) -> Option<Claim<'_>> {
        let committed = self.committed?;
        let version = match self.active.as_deref() {
            Some(active) if fits_within(active, committed) => active,
            _ => committed,
        };
        Some(Claim { newest: version, active: Some(version) })
    }
}

pub(crate) fn resolve_balancers<'a>(
    state: &'a IndexState,
    desired: &Desired,
    services: &ResolvedServices,
    agents: &[KnownNode],
) -> Vec<ResolvedBalancer<'a>> {
    let claims: Vec<_> = state.entries.values().filter_map(|entry| Some((entry, entry.claim()?))).collect();
    if claims.is_empty() {
        return Vec::new();
    }

    let mut pod_ranges = BTreeMap::new();
    for (name, node) in desired.nodes.iter().flatten() {
        for range in &node.pod_ranges {
            pod_ranges.insert(range.trunc(), name);
        }
    }
    let prefix_lengths = pod_ranges.keys().map(IpNet::prefix_len).collect();

    let resolver = Resolver { state, desired, services, agents, pod_ranges, prefix_lengths };
    claims.into_iter().map(|(entry, claim)| resolver.resolve(entry, claim)).collect()
}

struct Resolver<'a> {
    state: &'a IndexState,
    desired: &'a Desired,
    services: &'a ResolvedServices,
    agents: &'a [KnownNode<'a>],
    /// The node of each pod range.
    pod_ranges: BTreeMap<IpNet, &'a String>,
    /// The prefix lengths in `pod_ranges`.
    prefix_lengths: BTreeSet<u8>,
}

impl Resolver<'_> {
    fn resolve<'a>(
        &self,
        entry: &'a IndexEntry,
        Claim { newest, active }: Claim<'a>,
    ) -> ResolvedBalancer<'a> {
        let resolved = match (self.with_backends(newest, entry), active) {
            // An operator restart must change neither the backends nor the status.
            (Err(BackendError::Unread { .. }), Some(active)) if active.object == newest.object => {
                Ok(Cow::Borrowed(active))
            }
            (resolved, _) => resolved,
        };
        let committed = active;
        // While a newer version is rejected, the active one still follows its Service's endpoints.
        let active = active.map(|active| match self.service(active) {
            Ok(Some((_, service))) => Cow::Owned(self.with_nodes(active, entry, service)),
            Ok(None) | Err(_) => Cow::Borrowed(active),
        });
        ResolvedBalancer { uid: &entry.uid, newest: resolved, active, committed }
    }

    fn with_backends<'a>(
        &self,
        balancer: &'a Balancer,
        entry: &IndexEntry,
    ) -> Result<Cow<'a, Balancer>, BackendError> {
        let Some((key, service)) = self.service(balancer)? else {
            return self.check_not_pods(balancer).map(|()| Cow::Borrowed(balancer));
        };
        // The Service controller keeps a generated balancer and its Service consistent, but writes one after the other.
        if !entry.generated {
            check_matches(balancer, &key, service)?;
        }
        let mut resolved = self.with_nodes(balancer, entry, service);
        resolved.options.client_affinity |= service.client_affinity;
        Ok(Cow::Owned(resolved))
    }

    /// Returns the backends of a Service with the policy Cluster. Without any endpoint, the nodes that last had one keep their weight.
    fn cluster_backends(
        &self,
        balancer: &Balancer,
        entry: &IndexEntry,
        service: &ResolvedService,
        count: usize,
    ) -> Vec<Backend> {
        let selected = || self.agents.iter().filter(|node| balancer.nodes.matches(node.labels));
        let candidate = |node: &KnownNode| {
            let address = self.desired.nodes.as_ref()?.get(node.name)?.internal_address?;
            Some(Candidate { address, is_out_of_service: node.is_out_of_service() })
        };
        let candidates = selected().filter_map(candidate).collect();

        let has_no_endpoints = service.backends.is_empty() && service.facts.is_empty;
        let backends = match &entry.active_balancer {
            Some(previous) if has_no_endpoints => &previous.backends,
            _ => &service.backends,
        };
        // Weights follow the pods only with a tunnel, because otherwise they decide nothing.
        let follows_pods = balancer.options.tunnel != Tunnel::None;
        let with_pods = if follows_pods {
            backends.iter().filter(|backend| backend.weight > 0).map(|backend| backend.address).collect()
        } else {
            BTreeSet::new()
        };
        cluster_backends(&entry.uid, candidates, &with_pods, count)
    }

    /// Fills in the backends. A user's balancer has only the nodes with endpoints, because its own nodes need not run kube-proxy.
    /// A generated balancer's ring grows with its backends, and never shrinks, because that would move connections.
    fn with_nodes(&self, balancer: &Balancer, entry: &IndexEntry, service: &ResolvedService) -> Balancer {
        let backends = match service.wanted_nodes {
            Some(count) if entry.generated || service.backends.is_empty() => {
                self.cluster_backends(balancer, entry, service, count)
            }
            _ => service.backends.clone(),
        };

        let mut slots = balancer.slots;
        if entry.generated {
            let active_slots = entry.active_balancer.as_ref().map_or(0, |active| active.slots);
            slots = slots.max(active_slots).max(ring_size(backends.len()));
        }

        // The tunnel check replaces a check that kube-proxy would drop.
        let is_dropped_by_kube_proxy = |port| {
            service.excludes_nodes && service.ports.iter().any(|(_, service_port)| *service_port == port)
        };
        let health_check =
            balancer.health_check.clone().filter(|check| !is_dropped_by_kube_proxy(check.port));
        Balancer { backends, slots, health_check, ..balancer.clone() }
    }

    /// Returns `None` for a balancer with static backends.
    fn service(&self, balancer: &Balancer) -> Result<Option<(ServiceKey, &ResolvedService)>, BackendError> {
        let Some(name) = &balancer.options.service else { return Ok(None) };
        if self.desired.synced && self.desired.nodes.is_none() {
            return Err(BackendError::DirectoryMode);
        }
        let key = ServiceKey::new(&balancer.object.namespace, name);
        match self.services.get(&key) {
            Some(Some(service)) => Ok(Some((key, service))),
            Some(None) => Err(BackendError::NoService { service: key.to_string() }),
            None => Err(BackendError::Unread { service: key.to_string() }),
        }
    }

    fn check_not_pods(&self, balancer: &Balancer) -> Result<(), BackendError> {
        for (index, backend) in balancer.backends.iter().enumerate() {
            if let Some(owner) = self.pod_at(backend.address) {
                return Err(BackendError::Pod { index, address: backend.address, owner });
            }
        }
        Ok(())
    }

    /// Describes the pod or the pod range that has the address.
    fn pod_at(&self, address: IpAddr) -> Option<String> {
        if let Some(pod) = self.state.pods.get(&address) {
            return Some(pod.clone());
        }
        let mut ranges = self.prefix_lengths.iter().filter_map(|length| IpNet::new(address, *length).ok());
        let (range, name) = ranges.find_map(|range| self.pod_ranges.get_key_value(&range.trunc()))?;
        // A node often has an address in its own pod range, on the CNI's bridge.
        let is_node = self.state.nodes.get(*name).is_some_and(|node| node.addresses.contains(&address));
        if is_node {
            return None;
        }
        Some(format!("the pod range {range} of node {name}"))
    }
}

/// Sluice does no NAT, so kube-proxy must know every VIP and port.
fn check_matches(
    balancer: &Balancer,
    key: &ServiceKey,
    service: &ResolvedService,
) -> Result<(), BackendError> {
    if let Some(&address) = balancer.addresses.iter().find(|vip| !service.addresses.contains(vip)) {
        return Err(BackendError::Address { address, service: key.to_string() });
    }
    check_service_ports(balancer, key, &service.ports)
}

/// Checks that every port of a balancer is among the [`crate::service_ports`] of its Service.
///
/// # Errors
/// Returns the first missing port.
pub fn check_service_ports(
    balancer: &Balancer,
    key: &ServiceKey,
    ports: &BTreeSet<(u8, u16)>,
) -> Result<(), BackendError> {
    for (index, entry) in balancer.ports.iter().enumerate() {
        let protocol = entry.protocol;
        if let Some(port) = entry.range().find(|port| !ports.contains(&(protocol, *port))) {
            return Err(BackendError::Port { index, protocol, port, service: key.to_string() });
        }
    }
    Ok(())
}
