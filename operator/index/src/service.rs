//! The parts of a Kubernetes Service that load balancers depend on.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::IpAddr;

use k8s_openapi::api::core::v1::Service;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use sluice_crds::{MAX_BACKENDS, MAX_WEIGHT, XdpLoadBalancer, protocol_number};
use sluice_plan::Hash;
use sluice_policy::Backend;

use crate::desired::{Desired, NodeObject};

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ServiceKey {
    pub namespace: String,
    pub name: String,
}

impl ServiceKey {
    pub fn new(namespace: &str, name: &str) -> ServiceKey {
        ServiceKey { namespace: namespace.to_owned(), name: name.to_owned() }
    }

    pub fn of(service: &Service) -> ServiceKey {
        let (namespace, name) = (service.metadata.namespace.clone(), service.metadata.name.clone());
        ServiceKey { namespace: namespace.unwrap_or_default(), name: name.unwrap_or_default() }
    }

    /// Returns the Service in a balancer's `backends.service`.
    pub fn named_by(balancer: &XdpLoadBalancer) -> Option<ServiceKey> {
        let namespace = balancer.metadata.namespace.as_deref().unwrap_or_default();
        Some(ServiceKey::new(namespace, &balancer.spec.backends.service.as_ref()?.name))
    }
}

impl fmt::Display for ServiceKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.namespace, self.name)
    }
}

/// A Service's endpoints by node name. A node whose endpoints are all starting or stopping has zero counts.
pub type Endpoints = BTreeMap<String, EndpointCounts>;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct EndpointCounts {
    pub ready: u32,
    /// Endpoints that are terminating and still serve.
    pub terminating: u32,
}

/// Returns the name of the balancer that the operator generates for a Service. Users cannot take the name in advance, because it
/// depends on the Service's uid.
pub fn generated_name(service: &str, uid: &str) -> String {
    let prefix: String = service.chars().take(54).collect();
    format!("{prefix}-{}", &Hash::of(uid.as_bytes()).to_hex()[..8])
}

/// Returns the Service for which the operator generated this balancer, or `None` for a user's balancer.
pub fn generated_for(balancer: &XdpLoadBalancer) -> Option<&OwnerReference> {
    balancer.metadata.owner_references.iter().flatten().find(|owner| {
        (owner.api_version.as_str(), owner.kind.as_str()) == ("v1", "Service")
            && balancer.metadata.name == Some(generated_name(&owner.name, &owner.uid))
    })
}

/// Returns the addresses in `status.loadBalancer.ingress` that kube-proxy handles.
pub fn ingress_addresses(service: &Service) -> Vec<IpAddr> {
    let ingress = service.status.iter().flat_map(|status| &status.load_balancer).flat_map(|one| &one.ingress);
    let handled = ingress.flatten().filter(|entry| entry.ip_mode.as_deref() != Some("Proxy"));
    handled.filter_map(|entry| entry.ip.as_ref()?.parse().ok()).collect()
}

/// Returns the protocol number and port number of each of a Service's ports.
pub fn service_ports(service: &Service) -> BTreeSet<(u8, u16)> {
    let ports = service.spec.iter().flat_map(|spec| &spec.ports).flatten().filter_map(|port| {
        Some((protocol_number(port.protocol.as_deref().unwrap_or("TCP"))?, port.port.try_into().ok()?))
    });
    ports.collect()
}

/// Everything about a Service that affects a plan.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct ResolvedService {
    /// The addresses at which kube-proxy accepts packets from outside the cluster.
    pub addresses: BTreeSet<IpAddr>,
    /// Protocol and port.
    pub ports: BTreeSet<(u8, u16)>,
    pub client_affinity: bool,
    pub backends: Vec<Backend>,
}

/// The Services that balancers name. The value is `None` if the Service does not exist. An unread Service has no entry.
pub(crate) type ResolvedServices = BTreeMap<ServiceKey, Option<ResolvedService>>;

pub(crate) fn resolve_services(desired: &Desired) -> ResolvedServices {
    let (Some(services), Some(nodes)) = (&desired.service_objects, &desired.nodes) else {
        return ResolvedServices::new();
    };
    let resolve = |(key, endpoints): (&ServiceKey, &Endpoints)| {
        (
            key.clone(),
            services.get(key).map(|service| ResolvedService::new(service, backends(endpoints, nodes))),
        )
    };
    desired.endpoints.iter().map(resolve).collect()
}

impl ResolvedService {
    fn new(service: &Service, backends: Vec<Backend>) -> ResolvedService {
        let spec = service.spec.iter();
        let external = spec.clone().flat_map(|spec| &spec.external_ips).flatten();
        ResolvedService {
            addresses: external
                .filter_map(|text| text.parse().ok())
                .chain(ingress_addresses(service))
                .collect(),
            ports: service_ports(service),
            client_affinity: spec.flat_map(|spec| &spec.session_affinity).any(|kind| kind == "ClientIP"),
            backends,
        }
    }
}

/// Returns one backend for each node with endpoints, sorted by address. Like kube-proxy, it falls back to terminating endpoints
/// if none is ready.
fn backends(endpoints: &Endpoints, nodes: &BTreeMap<String, NodeObject>) -> Vec<Backend> {
    let address = |name: &String| nodes.get(name)?.internal_address;
    let located = endpoints.iter().filter_map(|(name, counts)| Some((address(name)?, counts)));
    let any_ready = located.clone().any(|(_, counts)| counts.ready > 0);
    let mut totals = BTreeMap::<IpAddr, u32>::new();
    for (address, counts) in located {
        *totals.entry(address).or_default() += if any_ready { counts.ready } else { counts.terminating };
    }
    let limit = u32::from(MAX_WEIGHT);
    let largest = totals.values().copied().fold(limit, u32::max);
    let weight = |count: u32| u16::try_from((count * limit).div_ceil(largest)).unwrap_or(MAX_WEIGHT);
    let mut backends: Vec<Backend> =
        totals.into_iter().map(|(address, count)| Backend { address, weight: weight(count) }).collect();
    if backends.len() > MAX_BACKENDS {
        backends.sort_by_key(|backend| std::cmp::Reverse(backend.weight));
        backends.truncate(MAX_BACKENDS);
        backends.sort_by_key(|backend| backend.address);
    }
    backends
}
