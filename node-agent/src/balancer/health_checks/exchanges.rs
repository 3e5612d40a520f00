//! Derives the tunnel exchanges of the load balancers whose health check does not include one. No I/O.
//!
//! Their results only reach the status. A backend that fails keeps its slots.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use sluice_health::{Check, CheckId, Checks, Health, Route};
use sluice_plan::{NodePlan, Probe};
use sluice_proto::{EXCHANGE, exchange_of};

use super::routes::{Destination, first_vips};
use crate::balancer::next_hops::Path;

/// A backend that passes gets a packet only when its proof expires.
const INTERVAL: Duration = Duration::from_secs(1);
const FALL: u32 = 2;

pub fn checks(plan: &NodePlan, paths: &BTreeMap<IpAddr, Path>, interfaces: &BTreeSet<u32>) -> Checks {
    let balanced = plan.balancers.parts.iter().filter(|part| part.balances);
    let mut checks = Checks::new();
    for part in balanced.filter(|part| part.settings.probe != Probe::Tunnel) {
        for (backend, position) in first_vips(part) {
            let Some(vip) = part.vips.get(position as usize) else { continue };
            let port = part.check.as_ref().map_or(0, |check| check.port);
            let Some(route) =
                route(&Destination { part, vip, port, backend }, paths.get(&backend), interfaces)
            else {
                continue;
            };
            let (probe, interval, timeout) = (Probe::Tunnel, INTERVAL, INTERVAL);
            let check = Check { probe, route, interval, timeout, rise: 1, fall: FALL, pace: None };
            checks.insert(CheckId { policy: exchange_of(&part.policy.uid), backend }, check);
        }
    }
    checks
}

/// An exchange that is needless or impossible passes, which also replaces an earlier result at the operator.
fn route(to: &Destination, path: Option<&Path>, interfaces: &BTreeSet<u32>) -> Option<Route> {
    let Some(path) = path else { return to.part.service.without_tunnel.then_some(Route::Pass) };
    let has_tcp_check = to.part.check.is_some() && !matches!(to.part.settings.probe, Probe::Udp { .. });
    Some(match to.route(Some(path), interfaces) {
        route @ (Route::Pass | Route::Fail(_)) => route,
        Route::Tunnel(_) if has_tcp_check => Route::Pass,
        // A stateful firewall passes UDP replies, so a SYN says nothing about them.
        _ if to.tcp_port().is_none() => Route::Pass,
        _ => to.tunnel(path, interfaces).map_or(Route::Pass, Route::Exchange),
    })
}

/// Returns the results for the operator. A backend that never answers this node may still serve clients, so it gets only a detail.
pub fn votes(found: &[Health]) -> impl Iterator<Item = Health> {
    let own = found.iter().filter(|health| health.policy.ends_with(EXCHANGE));
    own.map(|health| Health { healthy: !health.is_up_without_exchange(), ..health.clone() })
}
