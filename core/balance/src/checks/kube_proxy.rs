//! Derives the checks of the Service proxies from a plan.
//!
//! A node checks that its own kube-proxy and Cilium run. For a Service with the policy Local, it also asks the Service's health check port
//! whether there is a ready pod, on itself and on each backend. For a withdrawn Service with the policy Cluster, it connects to the cluster IP.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::Duration;

use sluice_plan::protocol::{TCP, UDP};
use sluice_plan::{BalancerPart, NodePlan, Probe, TargetRef};

use super::check::{Check, CheckId, Checks, Route};
use super::path::Path;
use super::tunnel::from_abi;

/// The default of kube-proxy's `healthzBindAddress` includes this address.
const HEALTHZ: SocketAddr = SocketAddr::new(THIS_NODE, 10256);
/// The default of Cilium's `healthPort`.
const CILIUM_HEALTHZ: SocketAddr = SocketAddr::new(THIS_NODE, 9879);
/// Stands for this node in a check's id.
pub const THIS_NODE: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);
const INTERVAL: Duration = Duration::from_secs(1);
/// With many Services, the interval grows by this for each check.
const INTERVAL_PER_CHECK: Duration = Duration::from_millis(10);
/// kube-proxy's rules stay while it restarts, so a short absence must not count.
const HEALTHZ_FALL: u32 = 10;
/// kube-proxy answers before it has written its rules.
const HEALTHZ_RISE: u32 = 3;
/// A kube-proxy that has not answered since the agent's start may have no rules, so its absence counts after a second.
const FIRST_INTERVAL: Duration = Duration::from_millis(100);
/// The consecutive failures after which a health check port counts as failed.
const POD_FALL: u32 = 2;
/// A withdrawn Service counts as empty again after one failed connection to its cluster IP.
const CLUSTER_IP_FALL: u32 = 1;

/// Whether the load balancer is a Service with the policy Local. Only those have a health check port.
pub(crate) fn has_local_policy(part: &BalancerPart) -> bool {
    part.service.health_port != 0
}

/// Whether the load balancer is a Service with the policy Cluster.
pub(crate) fn has_cluster_policy(part: &BalancerPart) -> bool {
    part.settings.is_service && !has_local_policy(part)
}

pub fn healthz_id() -> CheckId {
    CheckId { policy: "kube-proxy".to_owned(), backend: THIS_NODE }
}

pub fn cilium_id() -> CheckId {
    CheckId { policy: "Cilium".to_owned(), backend: THIS_NODE }
}

pub fn pod_check_id(part: &BalancerPart, node: IpAddr) -> CheckId {
    CheckId { policy: format!("kube-proxy {}", part.policy.uid), backend: node }
}

/// Returns the checks of the Service proxies and of the Services' pods. `own_addresses` are those of this node.
pub fn checks(plan: &NodePlan, paths: &BTreeMap<IpAddr, Path>, own_addresses: &[IpAddr]) -> Checks {
    let services = || plan.balancers.parts.iter().filter(|part| part.settings.is_service);
    let mut health_ports = BTreeMap::new();
    for part in services().filter(|part| has_local_policy(part)) {
        health_ports.extend(health_ports_of(part, paths, own_addresses));
    }

    // Rounding keeps the other checks' settings when one is added.
    let interval = INTERVAL.max(INTERVAL_PER_CHECK * health_ports.len().next_power_of_two() as u32);
    let mut checks = Checks::new();
    for (id, address) in health_ports {
        checks.insert(id, http_check(address, interval, POD_FALL));
    }
    for part in services() {
        if let Some(address) = cluster_ip_address(part) {
            let check = Check { probe: Probe::Tcp, ..http_check(address, interval, CLUSTER_IP_FALL) };
            checks.insert(pod_check_id(part, THIS_NODE), check);
        }
    }
    if services().next().is_some() {
        checks.insert(healthz_id(), proxy_check(HEALTHZ));
        checks.insert(cilium_id(), proxy_check(CILIUM_HEALTHZ));
    }
    checks
}

/// Returns the Service's health check port on this node, and on each other backend that may have a pod.
fn health_ports_of(
    part: &BalancerPart,
    paths: &BTreeMap<IpAddr, Path>,
    own_addresses: &[IpAddr],
) -> Vec<(CheckId, SocketAddr)> {
    let port = part.service.health_port;
    let mut health_ports = Vec::new();
    if let Some(address) = own_address(part, paths, own_addresses) {
        health_ports.push((pod_check_id(part, THIS_NODE), SocketAddr::new(address, port)));
    }
    if !part.balances || part.service.without_tunnel {
        return health_ports;
    }
    for target in &part.targets {
        let may_have_pod = has_weight(part, target) || drains_udp(part, target);
        if may_have_pod && !own_addresses.contains(&target.backend) {
            health_ports.push((pod_check_id(part, target.backend), SocketAddr::new(target.backend, port)));
        }
    }
    health_ports
}

/// Returns the cluster IP of a withdrawn Service, with its first TCP port.
fn cluster_ip_address(part: &BalancerPart) -> Option<SocketAddr> {
    let cluster_ip = part.fallback.cluster_ip?;
    let tcp_vip = part.vips.iter().find(|vip| vip.protocol == TCP)?;
    Some(SocketAddr::new(cluster_ip, tcp_vip.port))
}

fn proxy_check(address: SocketAddr) -> Check {
    Check { pace: Some(INTERVAL), rise: HEALTHZ_RISE, ..http_check(address, FIRST_INTERVAL, HEALTHZ_FALL) }
}

/// Whether the plan gives a Service with the policy Local a pod on this backend for new flows.
pub(crate) fn has_weight(part: &BalancerPart, target: &TargetRef) -> bool {
    target.healthy || part.fallback.excludes(target.backend)
}

fn drains_udp(part: &BalancerPart, target: &TargetRef) -> bool {
    let is_udp = part.vips.get(target.vip as usize).is_some_and(|vip| vip.protocol == UDP);
    let mut drains = part.settings.drains.iter().filter(|drain| drain.vip == target.vip);
    is_udp && drains.any(|drain| drain.previous.contains(&target.backend))
}

/// Returns the address at which this node checks its own health check port. kube-proxy may serve it only on the primary address.
fn own_address(
    part: &BalancerPart,
    paths: &BTreeMap<IpAddr, Path>,
    own_addresses: &[IpAddr],
) -> Option<IpAddr> {
    let backends = || part.targets.iter().map(|target| target.backend);
    let source = |backend: IpAddr| match paths.get(&backend)? {
        Path::Resolved { hop, .. } => Some(from_abi(hop.source)),
        Path::Local | Path::Unresolved(_) => None,
    };
    backends()
        .find(|backend| own_addresses.contains(backend))
        .or_else(|| backends().find_map(source))
        .or(own_addresses.first().copied())
}

fn http_check(address: SocketAddr, interval: Duration, fall: u32) -> Check {
    let probe = Probe::Http { path: "/healthz".to_owned(), host: String::new(), tls: false };
    Check { probe, route: Route::Direct(address), interval, timeout: INTERVAL, rise: 1, fall, pace: None }
}
