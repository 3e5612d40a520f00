//! Derives the tunnel exchanges of the load balancers whose health check does not include one. No I/O.
//!
//! Their results only reach the status. A backend that fails keeps its slots.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use sluice_balance::checks::{Cause, Destination};
use sluice_health::{Check, CheckId, Checks, Health, Route};
use sluice_plan::{BalancerPart, NodePlan, Probe};
use sluice_proto::{EXCHANGE, exchange_of};

use crate::balancer::next_hops::Path;

/// The interval and the timeout of an exchange. A backend that passes gets a packet only when its last proof expires.
const INTERVAL: Duration = Duration::from_secs(1);
/// The failed attempts after which an exchange counts as failed.
/// The first can fail because the backend's agent is still loading the same edit.
const FALL: u32 = 2;

pub fn checks(plan: &NodePlan, paths: &BTreeMap<IpAddr, Path>, interfaces: &BTreeSet<u32>) -> Checks {
    let balanced = plan.balancers.parts.iter().filter(|part| part.balances);
    let mut checks = Checks::new();
    for part in balanced.filter(|part| part.settings.probe != Probe::Tunnel) {
        for (backend, vips) in destinations(part) {
            let route = route(&Vec::from_iter(vips.into_values()), paths.get(&backend), interfaces);
            let check = Check {
                probe: Probe::Tunnel,
                route,
                interval: INTERVAL,
                timeout: INTERVAL,
                rise: 1,
                fall: FALL,
                pace: None,
            };
            let policy = exchange_of(&part.policy.uid, part.policy.generation);
            checks.insert(CheckId { policy, backend }, check);
        }
    }
    checks
}

/// Groups the destinations by backend and VIP.
fn destinations(part: &BalancerPart) -> BTreeMap<IpAddr, BTreeMap<IpAddr, Destination<'_>>> {
    let port = part.check.as_ref().map_or(0, |check| check.port);
    let mut by_backend = BTreeMap::<_, BTreeMap<_, _>>::new();
    for target in &part.targets {
        let Some(vip) = part.vips.get(target.vip as usize) else { continue };
        let destination = Destination { part, vip, port, backend: target.backend };
        by_backend.entry(target.backend).or_default().entry(vip.address).or_insert(destination);
    }
    by_backend
}

/// Returns the route of the exchange with one backend's VIPs.
///
/// An exchange that is needless or impossible passes, so that the operator does not wait for it.
fn route(destinations: &[Destination], path: Option<&Path>, interfaces: &BTreeSet<u32>) -> Route {
    let Some(first) = destinations.first() else { return Route::Pass };
    let tunnels: Vec<_> = match path {
        Some(path) => {
            destinations.iter().filter_map(|destination| destination.tunnel(path, interfaces)).collect()
        }
        None => Vec::new(),
    };

    let has_tcp = first.tcp_port().is_some();
    let has_udp_probe = matches!(first.part.settings.probe, Probe::Udp { .. });
    let checks_same_protocol = if has_tcp { !has_udp_probe } else { has_udp_probe };
    let has_one_vip = destinations.len() == 1;
    let is_covered_by_health_check = first.part.check.is_some() && has_one_vip && checks_same_protocol;
    match first.route(path, interfaces) {
        route @ (Route::Unknown | Route::Pass | Route::Fail(_)) => route,
        Route::Tunnel(_) if is_covered_by_health_check => Route::Pass,
        _ if tunnels.is_empty() => Route::Pass,
        _ => Route::Exchange { ways: tunnels, has_tcp },
    }
}

/// Returns the results for the operator. Only a lost exchange counts as unhealthy.
///
/// A backend that never answers this node may still serve clients, so only its `detail` reports the failure.
pub fn votes(results: &[Health]) -> impl Iterator<Item = Health> {
    let exchanges = results.iter().filter(|health| health.policy.ends_with(EXCHANGE));
    exchanges.map(|health| Health { healthy: health.cause != Cause::ExchangeLost, ..health.clone() })
}
