//! Reads what a Service asks for, and builds its XdpLoadBalancer.

use std::net::IpAddr;

use k8s_openapi::api::core::v1::{Service, ServicePort as KubernetesPort, ServiceSpec};
use kube::{Resource, ResourceExt};
use sluice_crds::{
    Backends, Forwarding, ForwardingMode, Hashing, ServiceBackends, ServicePort, ServiceProtocol,
    XdpLoadBalancer, XdpLoadBalancerSpec,
};
use sluice_index::{SERVICE_LABEL, generated_name};
use sluice_problem::Problem;

use super::ports::Ports;
use super::status::invalid;
use crate::args::{ServiceArgs, forwarding_mode};

pub const CLASS: &str = "sluice.dev/xdp";
/// Requests one address per IP family, separated by a comma.
pub const ADDRESSES_ANNOTATION: &str = "sluice.dev/addresses";
/// Each of these lists has Sluice's annotation, and then those of other load balancers with the same meaning.
const ADDRESSES_ANNOTATIONS: &[&str] = &[
    ADDRESSES_ANNOTATION,
    "metallb.io/loadBalancerIPs",
    "metallb.universe.tf/loadBalancerIPs",
    "kube-vip.io/loadbalancerIPs",
    "lbipam.cilium.io/ips",
    "io.cilium/lb-ipam-ips",
];
const POOL_ANNOTATIONS: &[&str] =
    &["sluice.dev/pool", "metallb.io/address-pool", "metallb.universe.tf/address-pool"];
/// Services with the same value get the same address.
const SHARING_ANNOTATIONS: &[&str] = &[
    "sluice.dev/sharing-key",
    "metallb.io/allow-shared-ip",
    "metallb.universe.tf/allow-shared-ip",
    "lbipam.cilium.io/sharing-key",
    "io.cilium/lb-ipam-sharing-key",
];
/// Overrides the default forwarding mode.
const FORWARDING_ANNOTATION: &str = "sluice.dev/forwarding";
/// The predecessor of `spec.loadBalancerSourceRanges`. The API server still accepts it, but kube-proxy does not read it.
const SOURCE_RANGES_ANNOTATION: &str = "service.beta.kubernetes.io/load-balancer-source-ranges";
/// The smallest ring. The index enlarges it with the number of backends.
const SLOTS: u32 = 256;

pub fn is_managed(service: &Service, settings: &ServiceArgs) -> bool {
    let is_ours = |spec: &ServiceSpec| {
        spec.type_.as_deref() == Some("LoadBalancer")
            && spec
                .load_balancer_class
                .as_ref()
                .map_or(settings.default_load_balancer, |class| class == CLASS)
    };
    service.metadata.deletion_timestamp.is_none() && service.spec.as_ref().is_some_and(is_ours)
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Family {
    Ipv4,
    Ipv6,
}

impl Family {
    pub fn of(address: IpAddr) -> Family {
        if address.is_ipv4() { Family::Ipv4 } else { Family::Ipv6 }
    }

    pub fn name(self) -> &'static str {
        match self {
            Family::Ipv4 => "IPv4",
            Family::Ipv6 => "IPv6",
        }
    }
}

/// Returns `spec.ipFamilies`, which the API server sets.
pub fn families(service: &Service) -> Vec<Family> {
    let names = service.spec.iter().flat_map(|spec| &spec.ip_families).flatten();
    names.map(|name| if name == "IPv6" { Family::Ipv6 } else { Family::Ipv4 }).collect()
}

/// kube-proxy ignores a load balancer address whose family the Service lacks.
pub fn check_family(service: &Service, address: IpAddr) -> Result<(), Problem> {
    let family = Family::of(address);
    if families(service).contains(&family) {
        return Ok(());
    }
    let name = family.name();
    Err(invalid(format!(
        "{address} is an {name} address, and the Service's spec.ipFamilies lacks {name}: use another address, or \
         add the family"
    )))
}

pub struct Request {
    pub ports: Ports,
    /// At most one for each family.
    pub addresses: Vec<IpAddr>,
    /// The field that requests `addresses`.
    pub field: String,
    /// The field that names a pool, and that name.
    pub pool: Option<(String, String)>,
    /// Whether one family is enough if the other has no address.
    pub prefers_dual_stack: bool,
    pub forwarding: Option<ForwardingMode>,
}

impl Request {
    pub fn of(service: &Service) -> Result<Request, Problem> {
        let spec = service.spec.clone().unwrap_or_default();
        let listed = spec.ports.iter().flatten().enumerate().map(|(index, listed)| port(index, listed));
        let ports = Ports::new(listed.collect::<Result<_, _>>()?)?;
        check_source_ranges(service, &spec)?;

        let (field, text) = address_request(service, &spec)?;
        let forwarding = service.annotations().get(FORWARDING_ANNOTATION).map(|text| forwarding_mode(text));
        Ok(Request {
            ports,
            addresses: parse_addresses(service, &text).map_err(|problem| problem.within(&field))?,
            field,
            pool: annotation(service, POOL_ANNOTATIONS),
            forwarding: forwarding
                .transpose()
                .map_err(|error| invalid(format!("annotation {FORWARDING_ANNOTATION}: {error}")))?,
            prefers_dual_stack: spec.ip_family_policy.as_deref() == Some("PreferDualStack"),
        })
    }
}

pub fn sharing_key(service: &Service) -> Option<String> {
    annotation(service, SHARING_ANNOTATIONS).map(|(_, key)| key)
}

fn check_source_ranges(service: &Service, spec: &ServiceSpec) -> Result<(), Problem> {
    let is_annotated =
        service.annotations().get(SOURCE_RANGES_ANNOTATION).is_some_and(|text| !text.trim().is_empty());
    if is_annotated && spec.load_balancer_source_ranges.as_ref().is_none_or(Vec::is_empty) {
        return Err(invalid(format!(
            "annotation {SOURCE_RANGES_ANNOTATION}: kube-proxy does not enforce it, so the Service would be open to \
            everyone: write the ranges in spec.loadBalancerSourceRanges"
        )));
    }
    Ok(())
}

/// Returns the field that requests addresses, and its text. The text is empty if the Service requests none.
fn address_request(service: &Service, spec: &ServiceSpec) -> Result<(String, String), Problem> {
    let Some(address) = spec.load_balancer_ip.as_ref().filter(|text| !text.is_empty()) else {
        let annotated = annotation(service, ADDRESSES_ANNOTATIONS);
        return Ok(annotated.unwrap_or_else(|| ("the assigned address".to_owned(), String::new())));
    };
    if service.annotations().contains_key(ADDRESSES_ANNOTATION) {
        let both = format!("spec.loadBalancerIP and the annotation {ADDRESSES_ANNOTATION} are both set");
        return Err(invalid(format!("{both}: remove one of the two")));
    }
    let annotated = annotation_with_address(service, address);
    Ok(annotated.unwrap_or_else(|| ("spec.loadBalancerIP".to_owned(), address.clone())))
}

/// Returns the field and the value of the first of these annotations that the Service has. An empty value turns the later ones off.
fn annotation(service: &Service, names: &[&str]) -> Option<(String, String)> {
    let (name, value) = names.iter().find_map(|name| service.annotations().get_key_value(*name))?;
    (!value.trim().is_empty()).then(|| (format!("annotation {name}"), value.trim().to_owned()))
}

/// Returns the Service's address annotation if it is valid and lists `address`.
///
/// kube-vip writes both addresses of a dual-stack Service into its annotation, and only the first into `spec.loadBalancerIP`.
fn annotation_with_address(service: &Service, address: &str) -> Option<(String, String)> {
    let address: IpAddr = address.parse().ok()?;
    let (field, text) = annotation(service, ADDRESSES_ANNOTATIONS)?;
    let listed = parse_addresses(service, &text).ok()?;
    listed.contains(&address).then_some((field, text))
}

fn parse_addresses(service: &Service, text: &str) -> Result<Vec<IpAddr>, Problem> {
    let mut addresses: Vec<IpAddr> = Vec::new();
    for word in text.split(',').map(str::trim).filter(|word| !word.is_empty()) {
        let address = word.parse().map_err(|_| {
            invalid(format!("{word:?} is not an IP address: write one such as 203.0.113.10 or 2001:db8::10"))
        })?;
        check_family(service, address)?;
        if let Some(other) = addresses.iter().find(|other| Family::of(**other) == Family::of(address)) {
            return Err(invalid(format!(
                "{other} and {address} have the same IP family: remove one of the two"
            )));
        }
        addresses.push(address);
    }
    Ok(addresses)
}

fn port(index: usize, listed: &KubernetesPort) -> Result<ServicePort, Problem> {
    let name = listed.protocol.as_deref().unwrap_or("TCP");
    let protocol = match name {
        "TCP" => ServiceProtocol::Tcp,
        "UDP" => ServiceProtocol::Udp,
        other => {
            return Err(invalid(format!(
                "spec.ports[{index}].protocol: Sluice does not balance {other}: write TCP or UDP, or move the port \
                 to another Service"
            )));
        }
    };
    // The API server limits the port to 1 to 65535, and validation of the balancer rejects 0.
    let port = listed.port.try_into().unwrap_or_default();
    let name = listed.name.clone().unwrap_or_else(|| format!("{}-{port}", name.to_lowercase()));
    Ok(ServicePort { name, protocol, port, end_port: None })
}

/// Returns the balancer for a Service, without its nodes and interfaces. The index reads `sessionAffinity` from the Service itself.
pub fn generate(
    service: &Service,
    request: &Request,
    addresses: &[IpAddr],
    ports: Vec<ServicePort>,
    default_mode: ForwardingMode,
) -> XdpLoadBalancer {
    let spec = XdpLoadBalancerSpec {
        addresses: addresses.iter().map(|address| address.to_string().as_str().into()).collect(),
        ports,
        forwarding: Forwarding { mode: request.forwarding.unwrap_or(default_mode) },
        backends: Backends { listed: None, service: Some(ServiceBackends { name: service.name_any() }) },
        hashing: Hashing { slots: SLOTS, affinity: None },
        ..XdpLoadBalancerSpec::default()
    };
    let name = generated_name(&service.name_any(), &service.uid().unwrap_or_default());
    let mut balancer = XdpLoadBalancer::new(&name, spec);
    balancer.metadata.namespace = service.namespace();
    balancer.labels_mut().insert(SERVICE_LABEL.to_owned(), service.name_any());
    balancer.owner_references_mut().extend(service.controller_owner_ref(&()));
    balancer
}
