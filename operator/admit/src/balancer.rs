//! Validation of XdpLoadBalancers.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use sluice_crds::{
    Affinity, Backends, DrainTimeout, Draining as ApiDraining, Duration as ApiDuration, ForwardingMode,
    IpAddress, Kind, MAX_ADDRESSES, MAX_BACKENDS, MAX_PORTS, MAX_WEIGHT, ServicePort, ServiceProtocol,
    StaticBackend, XdpLoadBalancer, XdpLoadBalancerSpec,
};
use sluice_plan::protocol::{TCP, UDP};
use sluice_policy::{Backend, Balancer, BalancerOptions, Draining, ObjectRef, Tunnel, VipPort};

use crate::addresses::unicast;
use crate::error::{ValidationError, Validator};
use crate::health_check::admit_check;
use crate::names::check_name;
use crate::selection;

const MIN_SLOTS: u32 = 256;
const MAX_SLOTS: u32 = 131_072;
const MAX_DRAIN_TIMEOUT: Duration = Duration::from_hours(24);

/// Validates a load balancer. With `backends.service` the result has no backends yet: the index adds them.
///
/// # Errors
/// Returns every invalid field. [`crate::grant_claims`] decides whether the balancer may use its addresses.
pub fn admit_balancer(api_balancer: &XdpLoadBalancer) -> Result<Balancer, Vec<ValidationError>> {
    let metadata = &api_balancer.metadata;
    let object = ObjectRef {
        kind: Kind::XdpLoadBalancer.name().to_owned(),
        namespace: metadata.namespace.clone().unwrap_or_default(),
        name: metadata.name.clone().unwrap_or_default(),
        uid: metadata.uid.clone().unwrap_or_default(),
        generation: metadata.generation.unwrap_or_default(),
    };
    let mut validator = Validator::new(object.clone());
    check_name(&object.name, &mut validator);
    let XdpLoadBalancerSpec {
        addresses,
        ports,
        node_selector,
        interfaces,
        backends,
        forwarding,
        hashing,
        draining,
        health_check,
        capacity,
    } = &api_balancer.spec;
    let vips = admit_vips(addresses, &mut validator);
    check_slots(hashing.slots, &mut validator);
    let rates =
        capacity.map_or_default(|capacity| crate::capacity::rates(capacity, "spec.capacity", &mut validator));
    let is_unchecked = health_check.as_ref().is_some_and(|check| check.enabled == Some(false));
    let health_check = if is_unchecked { &None } else { health_check };
    let options = BalancerOptions {
        service: backends.service.as_ref().map(|service| service.name.clone()),
        tunnel: match forwarding.mode {
            ForwardingMode::Ipip => Tunnel::Ipip,
            ForwardingMode::Gue => Tunnel::Gue,
            ForwardingMode::None => Tunnel::None,
        },
        client_affinity: hashing.affinity == Some(Affinity::ClientIp),
        draining: draining.as_ref().map_or_default(|draining| admit_draining(draining, &mut validator)),
        capacity: rates.new_flows,
        request_capacity: rates.requests,
        connections_per_source: rates.connections_per_source,
        is_unchecked,
    };
    validator.require(
        options.tunnel != Tunnel::None || options.service.is_some(),
        "spec.forwarding.mode",
        "None needs backends.service: write IPIP or GUE for static backends",
    );
    let backends = admit_backends(backends, &vips, &mut validator);
    let balancer = Balancer {
        created: metadata.creation_timestamp.as_ref().map_or_default(|time| time.0.as_second()),
        nodes: selection::nodes(node_selector.as_ref(), "spec.nodeSelector", &mut validator),
        interfaces: selection::interfaces(interfaces, &mut validator),
        addresses: vips,
        ports: admit_ports(ports, &mut validator),
        backends,
        slots: hashing.slots,
        health_check: health_check.as_ref().and_then(|check| admit_check(check, &mut validator)),
        object,
        options,
    };
    validator.finish(balancer)
}

fn admit_vips(addresses: &[IpAddress], validator: &mut Validator) -> Vec<IpAddr> {
    validator.require(!addresses.is_empty(), "spec.addresses", "is empty: write at least one address");
    validator.at_most(addresses.len(), MAX_ADDRESSES, "spec.addresses");
    let mut vips = Vec::new();
    for (index, text) in addresses.iter().enumerate() {
        vips.extend(unicast(text, &format!("spec.addresses[{index}]"), validator));
    }
    check_unique(&vips, "spec.addresses", "address", validator);
    vips
}

fn check_slots(slots: u32, validator: &mut Validator) {
    if !slots.is_power_of_two() || !(MIN_SLOTS..=MAX_SLOTS).contains(&slots) {
        validator.reject(
            "spec.hashing.slots",
            format!("{slots} is not a power of two from 256 to 131072: write 65536"),
        );
    }
}

fn check_unique<T: Ord + Copy>(values: &[T], path: &str, noun: &str, validator: &mut Validator) {
    let mut seen = BTreeSet::new();
    for (index, value) in values.iter().enumerate() {
        if !seen.insert(*value) {
            validator.reject(format!("{path}[{index}]"), format!("duplicate {noun}: remove one"));
        }
    }
}

fn admit_ports(api_ports: &[ServicePort], validator: &mut Validator) -> Vec<VipPort> {
    validator.require(!api_ports.is_empty(), "spec.ports", "is empty: write at least one port");
    validator.at_most(api_ports.len(), MAX_PORTS, "spec.ports");
    let names: Vec<&str> = api_ports.iter().map(|port| port.name.as_str()).collect();
    check_unique(&names, "spec.ports", "name", validator);
    let mut ports: Vec<VipPort> = Vec::new();
    for (index, port) in api_ports.iter().take(MAX_PORTS).enumerate() {
        let path = format!("spec.ports[{index}]");
        let port = admit_port(port, &path, validator);
        if let Some((other, number)) = ports.iter().find_map(|other| Some((other, overlap(other, &port)?))) {
            let name = &other.name;
            validator.reject(
                path,
                format!("{number} is also in the port \"{name}\": remove it from one of the two"),
            );
        }
        ports.push(port);
    }
    ports
}

fn admit_port(api_port: &ServicePort, path: &str, validator: &mut Validator) -> VipPort {
    let name = api_port.name.clone();
    let port = api_port.port;
    validator.label(&name, &format!("{path}.name"));
    validator.require(port > 0, &format!("{path}.port"), "0 is not a valid port: write 1 to 65535");
    if let Some(end) = api_port.end_port.filter(|end| *end < port) {
        validator.reject(format!("{path}.endPort"), format!("{end} is below port: write {port} to 65535"));
    }
    let protocol = match api_port.protocol {
        ServiceProtocol::Tcp => TCP,
        ServiceProtocol::Udp => UDP,
    };
    VipPort { name, protocol, port, end_port: api_port.end_port.filter(|end| *end > port) }
}

/// Returns the first port that both entries contain, such as `80/TCP`.
pub(crate) fn overlap(a: &VipPort, b: &VipPort) -> Option<String> {
    let first = a.port.max(b.port);
    let is_shared = a.protocol == b.protocol && a.range().contains(&first) && b.range().contains(&first);
    if is_shared { Some(port_name(a.protocol, first)) } else { None }
}

pub(crate) fn port_name(protocol: u8, port: u16) -> String {
    format!("{port}/{}", if protocol == TCP { "TCP" } else { "UDP" })
}

fn admit_backends(backends: &Backends, vips: &[IpAddr], validator: &mut Validator) -> Vec<Backend> {
    match (&backends.listed, &backends.service) {
        (Some(listed), None) => return admit_static(listed, vips, validator),
        (None, Some(service)) => validator.label(&service.name, "spec.backends.service.name"),
        _ => validator.reject("spec.backends", "needs exactly one source: write static or service"),
    }
    Vec::new()
}

fn admit_static(listed: &[StaticBackend], vips: &[IpAddr], validator: &mut Validator) -> Vec<Backend> {
    let path = "spec.backends.static";
    validator.require(!listed.is_empty(), path, "is empty: write at least one backend");
    validator.at_most(listed.len(), MAX_BACKENDS, path);
    // The API server does not check this, because stored objects with such weights must stay writable.
    validator.require(
        listed.is_empty() || listed.iter().any(|backend| backend.weight() > 0),
        path,
        "every weight is 0, so no backend would get connections: give at least one backend a weight of 1 or more",
    );
    let mut backends = Vec::new();
    for (index, backend) in listed.iter().enumerate() {
        let weight = backend.weight();
        if weight > MAX_WEIGHT {
            let message = format!("{weight} is too large: write 0 to {MAX_WEIGHT}");
            validator.reject(format!("{path}[{index}].weight"), message);
        }
        let Some(address) = unicast(&backend.address, &format!("{path}[{index}].address"), validator) else {
            continue;
        };
        if vips.contains(&address) {
            let message =
                format!("{address}: a virtual IP cannot be its own backend: write the server's own address");
            validator.reject(format!("{path}[{index}].address"), message);
        }
        backends.push(Backend { address, weight });
    }
    let addresses: Vec<IpAddr> = backends.iter().map(|backend| backend.address).collect();
    check_unique(&addresses, path, "backend", validator);
    backends
}

fn admit_draining(draining: &ApiDraining, validator: &mut Validator) -> Draining {
    let mut timeout = |timeout: Option<&DrainTimeout>, field: &str| {
        let text = timeout?.as_str();
        let length = ApiDuration::from(text).to_std().filter(|length| *length <= MAX_DRAIN_TIMEOUT);
        if length.is_none() {
            let message =
                format!("\"{text}\" is not a time from 0s to 24h: write \"0s\", \"30s\" or \"15m\"");
            validator.reject(format!("spec.draining.{field}"), message);
        }
        length
    };
    let default = Draining::default();
    Draining {
        tcp: stated_or(timeout(draining.tcp_timeout.as_ref(), "tcpTimeout"), default.tcp),
        udp: stated_or(timeout(draining.udp_timeout.as_ref(), "udpTimeout"), default.udp),
    }
}

/// The stored default stands for a timeout that is not set, so a stated one must differ from it.
fn stated_or(stated: Option<Duration>, default: Duration) -> Duration {
    match stated {
        None => default,
        Some(timeout) if timeout == default => timeout + Duration::from_millis(1),
        Some(timeout) => timeout,
    }
}
