//! Combines each Service that a balancer names with its endpoints and the nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use ipnet::IpNet;
use k8s_openapi::api::core::v1::Service;
use sluice_plan::lenient_prefix;
use sluice_policy::Backend;

use crate::desired::{Desired, NodeObject};
use crate::service::{Endpoints, ServiceFacts, ServiceKey, ingress_addresses, service_ports};
use crate::service_backends::{nodes_with_endpoints, wanted_nodes};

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
    /// The nodes with endpoints.
    pub backends: Vec<Backend>,
    /// With the policy Cluster, the number of backends.
    pub wanted_nodes: Option<usize>,
}

/// The Services that balancers name. The value is `None` if the Service does not exist. An unread Service has no entry.
pub(crate) type ResolvedServices = BTreeMap<ServiceKey, Option<ResolvedService>>;

pub(crate) fn resolve_services(desired: &Desired) -> ResolvedServices {
    let Some(services) = &desired.service_objects else { return ResolvedServices::new() };
    let Some(nodes) = &desired.nodes else { return ResolvedServices::new() };
    let resolve = |(key, endpoints): (&ServiceKey, &Endpoints)| {
        (key.clone(), services.get(key).map(|service| ResolvedService::new(service, endpoints, nodes)))
    };
    desired.endpoints.iter().map(resolve).collect()
}

impl ResolvedService {
    fn new(
        service: &Service,
        endpoints: &Endpoints,
        nodes: &BTreeMap<String, NodeObject>,
    ) -> ResolvedService {
        let facts = facts(service, endpoints, nodes);
        let spec = service.spec.as_ref();
        let external_ips = spec.iter().flat_map(|spec| &spec.external_ips).flatten();
        let external_ips = external_ips.filter_map(|text| text.parse().ok());
        let session_affinity = spec.and_then(|spec| spec.session_affinity.as_deref());
        ResolvedService {
            addresses: external_ips.chain(ingress_addresses(service)).collect(),
            ports: service_ports(service),
            client_affinity: session_affinity == Some("ClientIP"),
            excludes_nodes: excludes_nodes(service, nodes),
            backends: nodes_with_endpoints(endpoints, nodes),
            wanted_nodes: if facts.is_local { None } else { Some(wanted_nodes(endpoints)) },
            facts,
        }
    }
}

fn facts(service: &Service, endpoints: &Endpoints, nodes: &BTreeMap<String, NodeObject>) -> ServiceFacts {
    let spec = service.spec.as_ref();
    let is_local = spec.is_some_and(|spec| spec.external_traffic_policy.as_deref() == Some("Local"));
    let mut serving = endpoints.iter().filter(|(_, counts)| counts.ready + counts.terminating > 0);
    // With the policy Local, only an endpoint on a known node can take connections.
    let has_usable_endpoint = serving.any(|(node, _)| !is_local || nodes.contains_key(node));
    let is_empty = !has_usable_endpoint;

    let mut facts = ServiceFacts { is_local, is_empty, ..ServiceFacts::default() };
    if is_local {
        let health_port = spec.and_then(|spec| spec.health_check_node_port?.try_into().ok());
        facts.health_port = health_port.unwrap_or_default();
        facts.terminating_nodes = terminating_nodes(endpoints, nodes);
    }
    if is_empty {
        facts.cluster_ip = spec.and_then(|spec| spec.cluster_ip.as_ref()?.parse().ok());
    }
    facts
}

fn terminating_nodes(endpoints: &Endpoints, nodes: &BTreeMap<String, NodeObject>) -> BTreeSet<IpAddr> {
    let terminating = endpoints.iter().filter(|(_, counts)| counts.ready == 0 && counts.terminating > 0);
    terminating.filter_map(|(name, _)| nodes.get(name)?.internal_address).collect()
}

fn excludes_nodes(service: &Service, nodes: &BTreeMap<String, NodeObject>) -> bool {
    let ranges = service.spec.iter().flat_map(|spec| &spec.load_balancer_source_ranges).flatten();
    let ranges: Vec<IpNet> = ranges.filter_map(|text| lenient_prefix(text.trim())).collect();
    let mut addresses = nodes.values().filter_map(|node| node.internal_address);
    !ranges.is_empty() && addresses.any(|address| !ranges.iter().any(|range| range.contains(&address)))
}
