//! The parts of a Kubernetes Service that load balancers depend on.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

use ipnet::IpNet;
use k8s_openapi::api::core::v1::Service;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use serde::{Deserialize, Serialize};
use sluice_crds::{XdpLoadBalancer, protocol_number};
use sluice_plan::Hash;
use sluice_policy::Backend;

use crate::desired::{Desired, NodeObject};
use crate::service_backends::{nodes_with_endpoints, wanted_nodes};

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

/// A Service's endpoints by node name. A node whose endpoints are all starting or stopping has zero counts. Endpoints without a node
/// have the empty name.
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

/// The facts about a Service that plans and statuses need beside its balancer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ServiceFacts {
    /// `spec.healthCheckNodePort`, which only a Service with the policy Local has. Otherwise 0.
    pub health_port: u16,
    /// No endpoint takes new connections.
    pub is_empty: bool,
}

/// Everything about a Service that affects a plan.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct ResolvedService {
    /// The addresses at which kube-proxy accepts packets from outside the cluster.
    pub addresses: BTreeSet<IpAddr>,
    /// Protocol and port.
    pub ports: BTreeSet<(u8, u16)>,
    pub client_affinity: bool,
    /// `spec.loadBalancerSourceRanges` omits some node, so kube-proxy would drop that node's health checks.
    pub excludes_nodes: bool,
    pub facts: ServiceFacts,
    /// The nodes with endpoints. Empty if they do not matter, so that moving pods cause no plan.
    pub backends: Vec<Backend>,
    /// With the policy Cluster, the number of nodes to use if the backends do not follow the pods.
    pub any_nodes: Option<usize>,
}

/// The Services that balancers name. The value is `None` if the Service does not exist. An unread Service has no entry.
pub(crate) type ResolvedServices = BTreeMap<ServiceKey, Option<ResolvedService>>;

pub(crate) fn resolve_services(desired: &Desired) -> ResolvedServices {
    let (Some(services), Some(nodes)) = (&desired.service_objects, &desired.nodes) else {
        return ResolvedServices::new();
    };
    let balancers = desired.objects.values().filter_map(|object| object.balancer());
    let written: BTreeSet<ServiceKey> =
        balancers.filter(|one| generated_for(one).is_none()).filter_map(ServiceKey::named_by).collect();
    let resolve = |(key, endpoints): (&ServiceKey, &Endpoints)| {
        let resolve =
            |service: &Arc<Service>| ResolvedService::new(service, endpoints, nodes, written.contains(key));
        (key.clone(), services.get(key).map(resolve))
    };
    desired.endpoints.iter().map(resolve).collect()
}

impl ResolvedService {
    /// A user's balancer follows the pods under both policies, because its own nodes need not run kube-proxy.
    fn new(
        service: &Service,
        endpoints: &Endpoints,
        nodes: &BTreeMap<String, NodeObject>,
        has_own_balancer: bool,
    ) -> ResolvedService {
        let spec = service.spec.iter();
        let local =
            service.spec.as_ref().filter(|spec| spec.external_traffic_policy.as_deref() == Some("Local"));
        let serving = endpoints.iter().filter(|(_, counts)| counts.ready + counts.terminating > 0);
        let facts = ServiceFacts {
            health_port: local
                .and_then(|spec| spec.health_check_node_port?.try_into().ok())
                .unwrap_or_default(),
            is_empty: !serving.into_iter().any(|(node, _)| local.is_none() || nodes.contains_key(node)),
        };
        let follows_pods = local.is_some() || has_own_balancer;
        let external = spec.clone().flat_map(|spec| &spec.external_ips).flatten();
        ResolvedService {
            addresses: external
                .filter_map(|text| text.parse().ok())
                .chain(ingress_addresses(service))
                .collect(),
            ports: service_ports(service),
            client_affinity: spec.flat_map(|spec| &spec.session_affinity).any(|kind| kind == "ClientIP"),
            excludes_nodes: excludes_nodes(service, nodes),
            facts,
            backends: if follows_pods { nodes_with_endpoints(endpoints, nodes) } else { Vec::new() },
            any_nodes: local.is_none().then(|| wanted_nodes(endpoints)),
        }
    }
}

fn excludes_nodes(service: &Service, nodes: &BTreeMap<String, NodeObject>) -> bool {
    let ranges = service.spec.iter().flat_map(|spec| &spec.load_balancer_source_ranges).flatten();
    let ranges: Vec<IpNet> = ranges.filter_map(|text| text.trim().parse().ok()).collect();
    let mut addresses = nodes.values().filter_map(|node| node.internal_address);
    !ranges.is_empty() && addresses.any(|address| !ranges.iter().any(|range| range.contains(&address)))
}
