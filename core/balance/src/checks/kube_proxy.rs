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
const POD_FALL: u32 = 2;

pub fn healthz_id() -> CheckId {
    CheckId { policy: "kube-proxy".to_owned(), backend: THIS_NODE }
}

pub fn cilium_id() -> CheckId {
    CheckId { policy: "Cilium".to_owned(), backend: THIS_NODE }
}

pub fn pod_check_id(part: &BalancerPart, node: IpAddr) -> CheckId {
    CheckId { policy: format!("kube-proxy {}", part.policy.uid), backend: node }
}

/// `own` is an address of this node, for Services whose backends reveal none.
pub fn checks(plan: &NodePlan, paths: &BTreeMap<IpAddr, Path>, own: &[IpAddr]) -> Checks {
    let services = || plan.balancers.parts.iter().filter(|part| part.settings.is_service);
    let mut addresses = BTreeMap::new();
    for part in services().filter(|part| part.service.health_port != 0) {
        let at = |address: IpAddr| SocketAddr::new(address, part.service.health_port);
        addresses.extend(own_address(part, paths, own).map(|own| (pod_check_id(part, THIS_NODE), at(own))));
        let asks_backends = part.balances && !part.service.without_tunnel;
        let with_pods =
            part.targets.iter().filter(|target| has_weight(part, target) || drains_udp(part, target));
        let remote =
            with_pods.map(|target| target.backend).filter(|backend| asks_backends && !own.contains(backend));
        addresses.extend(remote.map(|backend| (pod_check_id(part, backend), at(backend))));
    }
    // Rounding keeps the other checks' settings when one is added.
    let interval = INTERVAL.max(INTERVAL_PER_CHECK * addresses.len().next_power_of_two() as u32);
    let mut checks: Checks =
        addresses.into_iter().map(|(id, address)| (id, get(address, interval, POD_FALL))).collect();
    checks.extend(services().filter_map(|part| {
        let address = SocketAddr::new(
            part.fallback.cluster_ip?,
            part.vips.iter().find(|vip| vip.protocol == TCP)?.port,
        );
        Some((pod_check_id(part, THIS_NODE), Check { probe: Probe::Tcp, ..get(address, interval, 1) }))
    }));
    if services().next().is_some() {
        let healthz = |address| Check {
            pace: Some(INTERVAL),
            rise: HEALTHZ_RISE,
            ..get(address, FIRST_INTERVAL, HEALTHZ_FALL)
        };
        checks.extend([(healthz_id(), healthz(HEALTHZ)), (cilium_id(), healthz(CILIUM_HEALTHZ))]);
    }
    checks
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

/// kube-proxy may serve health check ports only on the node's primary address.
fn own_address(part: &BalancerPart, paths: &BTreeMap<IpAddr, Path>, own: &[IpAddr]) -> Option<IpAddr> {
    let backends = || part.targets.iter().map(|target| target.backend);
    let source = |backend: IpAddr| match paths.get(&backend)? {
        Path::Resolved { hop, .. } => Some(from_abi(hop.source)),
        Path::Local | Path::Unresolved(_) => None,
    };
    backends()
        .find(|backend| own.contains(backend))
        .or_else(|| backends().find_map(source))
        .or(own.first().copied())
}

fn get(address: SocketAddr, interval: Duration, fall: u32) -> Check {
    let probe = Probe::Http { path: "/healthz".to_owned(), host: String::new(), tls: false };
    Check { probe, route: Route::Direct(address), interval, timeout: INTERVAL, rise: 1, fall, pace: None }
}
