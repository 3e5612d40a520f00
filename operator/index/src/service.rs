//! The parts of a Kubernetes Service that load balancers depend on.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::IpAddr;

use k8s_openapi::api::core::v1::Service;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use serde::{Deserialize, Serialize};
use sluice_crds::{XdpLoadBalancer, protocol_number};
use sluice_plan::Hash;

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
        ServiceKey {
            namespace: service.metadata.namespace.clone().unwrap_or_default(),
            name: service.metadata.name.clone().unwrap_or_default(),
        }
    }

    /// Returns the [shortened](ServiceKey::shortened) key of the Service for which a balancer of this name is generated.
    pub fn of_generated_name(namespace: &str, balancer: &str) -> Option<ServiceKey> {
        let (prefix, hash) = balancer.rsplit_once('-')?;
        let is_generated = hash.len() == HASH_CHARS && hash.chars().all(|digit| digit.is_ascii_hexdigit());
        is_generated.then(|| ServiceKey::new(namespace, prefix))
    }

    /// Returns the key with as much of the name as a generated balancer's name contains.
    #[must_use]
    pub fn shortened(&self) -> ServiceKey {
        ServiceKey { namespace: self.namespace.clone(), name: self.name.chars().take(NAME_CHARS).collect() }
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

/// A Service's endpoints by node name. A node whose endpoints are all starting or stopping has zero counts. Endpoints without a node
/// have the empty name.
pub type Endpoints = BTreeMap<String, EndpointCounts>;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct EndpointCounts {
    pub ready: u32,
    /// Endpoints that are terminating and still serve.
    pub terminating: u32,
}

/// The label of a generated balancer that names its Service.
pub const SERVICE_LABEL: &str = "sluice.dev/service";
/// The lengths of the two parts of a generated name.
const NAME_CHARS: usize = 54;
const HASH_CHARS: usize = 8;

/// Returns the name of the balancer that the operator generates for a Service. Users cannot take the name in advance, because it
/// depends on the Service's uid.
pub fn generated_name(service: &str, uid: &str) -> String {
    let prefix: String = service.chars().take(NAME_CHARS).collect();
    format!("{prefix}-{}", &Hash::of(uid.as_bytes()).to_hex()[..HASH_CHARS])
}

/// Returns the Service for which the operator generated this balancer, or `None` for a user's balancer.
pub fn generated_for(balancer: &XdpLoadBalancer) -> Option<&OwnerReference> {
    balancer.metadata.owner_references.iter().flatten().find(|owner| {
        owner.api_version == "v1"
            && owner.kind == "Service"
            && balancer.metadata.name == Some(generated_name(&owner.name, &owner.uid))
    })
}

/// Returns the Service of a generated balancer that has lost its owner reference, as in a restore from a backup. Nodes never run
/// such a copy. It only records the addresses that the Service had.
pub fn restored_for(balancer: &XdpLoadBalancer) -> Option<ServiceKey> {
    let service = ServiceKey::named_by(balancer)?;
    let metadata = &balancer.metadata;
    let named = ServiceKey::of_generated_name(&service.namespace, metadata.name.as_ref()?)?;
    let is_copy = metadata.owner_references.as_ref().is_none_or(Vec::is_empty)
        && *metadata.labels.as_ref()?.get(SERVICE_LABEL)? == service.name
        && named == service.shortened()
        // Only users write health checks.
        && balancer.spec.health_check.is_none();
    is_copy.then_some(service)
}

/// Returns the addresses in `status.loadBalancer.ingress` that kube-proxy handles.
pub fn ingress_addresses(service: &Service) -> Vec<IpAddr> {
    let ingress =
        service.status.iter().flat_map(|status| &status.load_balancer).flat_map(|balancer| &balancer.ingress);
    let handled = ingress.flatten().filter(|entry| entry.ip_mode.as_deref() != Some("Proxy"));
    handled.filter_map(|entry| entry.ip.as_ref()?.parse().ok()).collect()
}

/// Returns the protocol number and port number of each of a Service's ports.
pub fn service_ports(service: &Service) -> BTreeSet<(u8, u16)> {
    let ports = service.spec.iter().flat_map(|spec| &spec.ports).flatten().filter_map(|port| {
        let protocol = protocol_number(port.protocol.as_deref().unwrap_or("TCP"))?;
        let number = port.port.try_into().ok()?;
        Some((protocol, number))
    });
    ports.collect()
}

/// The facts about a Service that plans and statuses need beside its balancer.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ServiceFacts {
    /// `spec.healthCheckNodePort`, which only a Service with the policy Local has. Otherwise 0.
    pub health_port: u16,
    /// The policy is Local. Only a Service of type LoadBalancer then has a `health_port`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_local: bool,
    /// No endpoint takes new connections.
    pub is_empty: bool,
    /// Set only while the Service is empty.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cluster_ip: Option<IpAddr>,
    /// With the policy Local, the nodes whose only serving pods are terminating.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub terminating_nodes: BTreeSet<IpAddr>,
}
