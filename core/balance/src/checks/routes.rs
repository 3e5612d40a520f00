//! Derives the health checks from a plan, and chooses the route of each.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use sluice_plan::protocol::{TCP, UDP};
use sluice_plan::{BalancerPart, NodePlan, Probe, VipRef};

use super::check::{Check, CheckId, Checks, Route};
use super::path::Path;
use super::tunnel::{Tunnel, from_abi};

/// Three failed pings then take at most 800 ms.
const PING_PACE: Duration = Duration::from_millis(200);
/// With many nodes, the ping interval grows by this much per node.
const PACE_PER_PING: Duration = Duration::from_micros(1_500);
/// The names of the pings that all Services share.
const IPIP: &str = "IPIP";
const GUE: &str = "GUE";

pub fn is_ping(id: &CheckId) -> bool {
    [IPIP, GUE].contains(&id.policy.as_str())
}

/// Whether the nodes check the load balancer's backends with pings, so that they learn of each other's strays.
pub fn sends_pings(part: &BalancerPart) -> bool {
    part.settings.probe == Probe::Tunnel && !part.service.without_tunnel
}

/// Returns the id of a backend's check. Services share the default check, because it tests only the path to the node.
pub fn check_id(part: &BalancerPart, backend: IpAddr) -> CheckId {
    let policy = if part.service.without_tunnel {
        "no tunnel"
    } else if part.settings.probe != Probe::Tunnel {
        &part.policy.uid
    } else if part.settings.is_gue {
        GUE
    } else {
        IPIP
    };
    CheckId { policy: policy.to_owned(), backend }
}

/// Returns one check for each backend of each balancer that this node balances, on the first VIP that the backend serves.
///
/// A check can use the tunnel only if it leaves by one of `interfaces`, where the program intercepts the replies.
pub fn checks(plan: &NodePlan, paths: &BTreeMap<IpAddr, Path>, interfaces: &BTreeSet<u32>) -> Checks {
    let mut checks = Checks::new();
    for part in plan.balancers.parts.iter().filter(|part| part.balances) {
        let Some(settings) = &part.check else { continue };
        for (backend, position) in first_vip_positions(part) {
            let Some(vip) = part.vips.get(position as usize) else { continue };
            let id = check_id(part, backend);
            // Services share their ping. The first one that has a route defines it.
            if checks.get(&id).is_some_and(|check| check.route != Route::Unknown) {
                continue;
            }
            let destination = Destination { part, vip, port: settings.port, backend };
            let check = Check {
                probe: part.settings.probe.clone(),
                route: destination.route(paths.get(&backend), interfaces),
                interval: Duration::from_millis(settings.interval_ms),
                timeout: Duration::from_millis(settings.timeout_ms),
                rise: settings.rise,
                fall: settings.fall,
                pace: None,
            };
            checks.insert(id, check);
        }
    }
    pace_pings(&mut checks);
    checks
}

/// Gives all pings one pace, which is slower in a large cluster.
fn pace_pings(checks: &mut Checks) {
    let pings = Vec::from_iter(checks.values_mut().filter(|check| matches!(check.route, Route::Ping(_))));
    // Rounding keeps the other checks' settings when one is added.
    let pace = PING_PACE.max(PACE_PER_PING * pings.len().next_power_of_two() as u32);
    for ping in pings {
        ping.pace = Some(pace.min(ping.interval));
    }
}

/// Fails the pings of a node that cannot use the tunnel. The node then hands packets to its own kube-proxy.
pub fn fail_pings(checks: &mut Checks, reason: &str) {
    for check in checks.values_mut().filter(|check| matches!(check.route, Route::Ping(_))) {
        check.route = Route::Fail(reason.to_owned());
    }
}

/// Returns the position of the first VIP that each backend serves.
fn first_vip_positions(part: &BalancerPart) -> BTreeMap<IpAddr, u32> {
    let mut first = BTreeMap::new();
    for target in &part.targets {
        let position = first.entry(target.backend).or_insert(target.vip);
        *position = target.vip.min(*position);
    }
    first
}

/// One VIP on one backend.
pub struct Destination<'a> {
    pub part: &'a BalancerPart,
    pub vip: &'a VipRef,
    /// The check's port.
    pub port: u16,
    pub backend: IpAddr,
}

impl Destination<'_> {
    /// Chooses the route of the check. `path` is `None` until the backend's next hop has been looked up.
    pub fn route(&self, path: Option<&Path>, interfaces: &BTreeSet<u32>) -> Route {
        if self.part.service.without_tunnel {
            return Route::Pass;
        }
        let is_ping = self.part.settings.probe == Probe::Tunnel;
        let on_vip = SocketAddr::new(self.vip.address, self.port);
        let on_backend = SocketAddr::new(self.backend, self.port);
        let tunnel = match path {
            None => return Route::Unknown,
            Some(Path::Unresolved(reason)) => {
                return Route::Fail(format!("no next hop to {}: {reason}", self.backend));
            }
            Some(Path::Local) if is_ping => return Route::Pass,
            Some(Path::Local) => return Route::Direct(if self.is_balanced() { on_vip } else { on_backend }),
            Some(path) => self.tunnel(path, interfaces),
        };
        let Some(tunnel) = tunnel else {
            return if is_ping { Route::Unknown } else { Route::Direct(on_backend) };
        };
        let to_port = |port| Tunnel { vip: SocketAddr::new(self.vip.address, port), ..tunnel };
        if is_ping {
            Route::Ping(tunnel)
        } else if self.is_balanced() {
            Route::Tunnel(to_port(self.port))
        } else {
            Route::DirectAndTunnel(on_backend, to_port(self.tcp_port().unwrap_or(self.port)))
        }
    }

    /// Returns the tunnel to the VIP's first TCP port, or else its first port, if the agent can use it.
    pub fn tunnel(&self, path: &Path, interfaces: &BTreeSet<u32>) -> Option<Tunnel> {
        let &Path::Resolved { hop, other_source } = path else { return None };
        let vip = SocketAddr::new(self.vip.address, self.tcp_port().unwrap_or(self.vip.port));
        let local =
            if self.backend.is_ipv4() == vip.is_ipv4() { from_abi(hop.source) } else { other_source? };
        let is_gue = self.part.settings.is_gue;
        interfaces.contains(&hop.ifindex).then_some(Tunnel { backend: self.backend, hop, is_gue, local, vip })
    }

    pub fn tcp_port(&self) -> Option<u16> {
        self.ports(TCP).next().map(|(first, _)| first)
    }

    /// Whether clients can reach the check's port and protocol on the VIP.
    fn is_balanced(&self) -> bool {
        let protocol = if matches!(self.part.settings.probe, Probe::Udp { .. }) { UDP } else { TCP };
        self.ports(protocol).any(|(first, last)| (first..=last).contains(&self.port))
    }

    /// Returns the first and last port of each of the VIP's ranges.
    fn ports(&self, protocol: u8) -> impl Iterator<Item = (u16, u16)> {
        let vips = (0..).zip(&self.part.vips);
        vips.filter(move |(_, vip)| vip.address == self.vip.address && vip.protocol == protocol)
            .map(|(position, vip)| (vip.port, self.part.settings.end_port(position).unwrap_or(vip.port)))
    }
}

#[cfg(test)]
mod tests {
    use sluice_abi::NextHop;
    use sluice_plan::{Balancers, HealthCheck, TargetRef};

    use super::*;
    use crate::checks::to_abi;

    const BACKEND: &str = "192.0.2.7";

    fn ip(address: &str) -> IpAddr {
        address.parse().expect("an address")
    }

    /// A balancer for UDP port 53 and TCP ports 80 to 89, with one backend that is not in the ring.
    fn plan(vip: &str, probe: Probe, port: u16) -> NodePlan {
        let vip = |port, protocol| VipRef { address: ip(vip), port, protocol, name: String::new() };
        let mut part = BalancerPart {
            balances: true,
            vips: vec![vip(53, UDP), vip(80, TCP)],
            targets: [1, 0].map(|vip| TargetRef { vip, backend: ip(BACKEND), healthy: false }).into(),
            check: Some(HealthCheck { port, interval_ms: 2000, timeout_ms: 1000, rise: 2, fall: 3 }),
            ..BalancerPart::default()
        };
        (part.settings.probe, part.settings.end_ports) = (probe, vec![(1, 89)]);
        NodePlan { balancers: Balancers { parts: vec![part], ..Balancers::default() }, ..NodePlan::default() }
    }

    fn resolved(ifindex: u32, other_source: Option<&str>) -> Option<Path> {
        let hop = NextHop { source: to_abi(ip("192.0.2.1")), ifindex, ..NextHop::default() };
        Some(Path::Resolved { hop, other_source: other_source.map(ip) })
    }

    /// Describes the route of the plan's only check. The program runs on interface 2.
    fn route(plan: &NodePlan, path: Option<Path>) -> String {
        let paths = path.map(|path| (ip(BACKEND), path)).into_iter().collect();
        let checks: Vec<Check> = checks(plan, &paths, &[2].into()).into_values().collect();
        assert_eq!(checks.len(), 1);
        match &checks[0].route {
            Route::Tunnel(tunnel) => format!("{} to {}", tunnel.local, tunnel.vip),
            Route::DirectAndTunnel(address, tunnel) => format!("{address} and ping {}", tunnel.vip),
            Route::Ping(tunnel) => format!("ping {}", tunnel.vip),
            other => format!("{other:?}"),
        }
    }

    #[test]
    fn the_route_follows_the_port_and_the_path() {
        let udp = || Probe::Udp { send: vec![], expect: vec![] };
        let cases = [
            (Probe::Tcp, 89, resolved(2, None), "192.0.2.1 to 203.0.113.1:89"),
            (udp(), 53, resolved(2, None), "192.0.2.1 to 203.0.113.1:53"),
            (Probe::Tcp, 53, resolved(2, None), "192.0.2.7:53 and ping 203.0.113.1:80"),
            (Probe::Tunnel, 0, resolved(2, None), "ping 203.0.113.1:80"),
            (Probe::Tcp, 80, Some(Path::Local), "Direct(203.0.113.1:80)"),
            (Probe::Tcp, 90, Some(Path::Local), "Direct(192.0.2.7:90)"),
            (Probe::Tunnel, 0, Some(Path::Local), "Pass"),
            (Probe::Tcp, 80, resolved(3, None), "Direct(192.0.2.7:80)"),
            (Probe::Tunnel, 0, resolved(3, None), "Unknown"),
            (Probe::Tcp, 80, None, "Unknown"),
            (
                Probe::Tcp,
                80,
                Some(Path::Unresolved("no route".into())),
                "Fail(\"no next hop to 192.0.2.7: no route\")",
            ),
        ];
        for (probe, port, path, expected) in cases {
            assert_eq!(route(&plan("203.0.113.1", probe, port), path), expected);
        }
    }

    #[test]
    fn a_vip_of_the_other_family_needs_a_source_of_that_family() {
        let plan = plan("2001:db8::80", Probe::Tcp, 80);
        assert_eq!(route(&plan, resolved(2, Some("2001:db8::1"))), "2001:db8::1 to [2001:db8::80]:80");
        assert_eq!(route(&plan, resolved(2, None)), "Direct(192.0.2.7:80)");
    }

    #[test]
    fn a_node_that_does_not_balance_checks_nothing() {
        let mut plan = plan("203.0.113.1", Probe::Tcp, 80);
        plan.balancers.parts[0].balances = false;
        assert!(checks(&plan, &BTreeMap::new(), &BTreeSet::new()).is_empty());
    }
}
