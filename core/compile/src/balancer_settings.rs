//! Compiles a balancer's health check and its entries in the plan's `balancing`, `services`, `advertising` and `fallback` sections.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use sluice_balance::rings::{draining_backends, vips};
use sluice_plan::{
    Advertising, BalancerSettings, Drain, Fallback, HealthCheck, Probe, ServiceSettings, TargetRef, VipRef,
};
use sluice_policy::{self as policy, AddressPool, Balancer, Tunnel};

use crate::input::BalancerInput;

/// The timing of the check of a balancer without its own. A Service's check needs no port.
const DEFAULT_CHECK: HealthCheck =
    HealthCheck { port: 0, interval_ms: 2000, timeout_ms: 1000, rise: 2, fall: 3 };

pub fn health_check(balancer: &Balancer) -> Option<HealthCheck> {
    match &balancer.health_check {
        Some(check) => Some(HealthCheck {
            port: check.port,
            interval_ms: check.interval.as_millis() as u64,
            timeout_ms: check.timeout.as_millis() as u64,
            rise: check.rise,
            fall: check.fall,
        }),
        None if balancer.options.service.is_some() => Some(DEFAULT_CHECK),
        None => balancer.default_check_port().map(|port| HealthCheck { port, ..DEFAULT_CHECK }),
    }
}

/// Returns a balancer's entry in the `balancing` section. `vips` and `targets` are those of its part of the plan.
pub fn settings(input: &BalancerInput, vips: &[VipRef], targets: &[TargetRef]) -> BalancerSettings {
    let balancer = input.balancer;
    let drains = if input.balances { listed_drains(input) } else { Vec::new() };
    let mut agents = BTreeSet::new();
    // A node asks backends for their connections during a drain. It also asks checked backends during its own detours.
    if !drains.is_empty() || balancer.is_checked() {
        let backends = targets.iter().map(|target| target.backend);
        agents.extend(backends.filter(|backend| input.agents.contains(backend)));
    }
    let is_mixed =
        |target: &TargetRef| target.backend.is_ipv4() != vips[target.vip as usize].address.is_ipv4();
    // `vips` lists all ports of the first address, then all ports of the second, and so on. The ports therefore repeat.
    let port_of_each_vip = (0..vips.len() as u32).zip(balancer.ports.iter().cycle());
    BalancerSettings {
        is_service: balancer.options.service.is_some(),
        is_gue: balancer.options.tunnel == Tunnel::Gue,
        has_client_affinity: balancer.options.client_affinity,
        mixes_families: targets.iter().any(is_mixed),
        probe: probe(balancer),
        end_ports: port_of_each_vip.filter_map(|(position, port)| Some((position, port.end_port?))).collect(),
        drains,
        agents: agents.into_iter().collect(),
    }
}

pub fn service_settings(input: &BalancerInput) -> ServiceSettings {
    let balancer = input.balancer;
    ServiceSettings {
        without_tunnel: balancer.options.tunnel == Tunnel::None,
        health_port: input.health_port,
        is_empty: input.is_empty,
        ..ServiceSettings::default()
    }
}

pub fn advertising(input: &BalancerInput) -> Advertising {
    let vips: &[IpAddr] = if input.balances { &input.balancer.addresses } else { &[] };
    let is_withdrawn = |vip: &IpAddr| {
        input.is_empty && input.pools.iter().any(|pool| pool.withdraws_empty && pool.holds(*vip))
    };
    Advertising {
        layer2: vips.iter().filter_map(|&vip| Some((vip, layer2_setting(input.pools, vip)?))).collect(),
        withdrawn: vips.iter().copied().filter(is_withdrawn).collect(),
    }
}

/// Returns whether nodes answer ARP and NDP for the VIP, or `None` if each node's subnets decide.
fn layer2_setting(pools: &[AddressPool], vip: IpAddr) -> Option<bool> {
    let is_off_link = pools.iter().any(|pool| pool.off_link_vips.contains(&vip));
    match AddressPool::layer2_of(pools, vip) {
        None if is_off_link => Some(true),
        setting => setting,
    }
}

/// Returns what a node needs to restore traffic without the operator: the unhealthy backends, and the cluster IP of a
/// withdrawn Service.
pub fn fallback(input: &BalancerInput) -> Fallback {
    let balancer = input.balancer;
    // Only a Service with the traffic policy Local has a health check node port.
    let is_local_policy = input.health_port != 0;
    // With the policy Cluster, a node with the weight 0 is a spare. A static backend has that weight because the user has
    // taken it out.
    let includes_weight_zero = balancer.options.service.is_some() && !is_local_policy;
    let mut candidates = BTreeSet::new();
    if input.balances {
        let backends = balancer.backends.iter().filter(|backend| backend.weight > 0 || includes_weight_zero);
        candidates.extend(backends.map(|backend| backend.address));
    }
    let needs_cluster_ip = !is_local_policy && !advertising(input).withdrawn.is_empty();
    Fallback {
        excluded: candidates.intersection(&input.unhealthy).copied().collect(),
        cluster_ip: if needs_cluster_ip { input.cluster_ip } else { None },
    }
}

fn probe(balancer: &Balancer) -> Probe {
    match balancer.health_check.as_ref().map(|check| check.probe.clone()) {
        None if balancer.options.service.is_some() => Probe::Tunnel,
        None | Some(policy::Probe::Tcp) => Probe::Tcp,
        Some(policy::Probe::Http { path, host, tls }) => Probe::Http { path, host, tls },
        Some(policy::Probe::Grpc { service, tls }) => Probe::Grpc { service, tls },
        Some(policy::Probe::Udp { send, expect }) => Probe::Udp { send, expect },
    }
}

/// Drains with equal keys differ only in their slots and deadlines. Plans carry no deadlines, so such drains are merged.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct DrainKey {
    /// The VIP's position in the balancer.
    vip: u32,
    previous: Vec<IpAddr>,
}

/// Returns the drains that the plan lists, sorted by VIP.
fn listed_drains(input: &BalancerInput) -> Vec<Drain> {
    let mut merged = BTreeMap::<DrainKey, Vec<u32>>::new();
    for (position, vip) in (0..).zip(vips(input.balancer)) {
        // The plan's ring already gives these draining slots to their previous backends.
        if input.holds_slots_of(vip) {
            continue;
        }
        let drains = input.drains_of(vip);
        let backends_with_slots = draining_backends(drains.iter().filter(|drain| !drain.slots.is_empty()));
        for drain in drains {
            // A drain without slots only keeps its backends among those that nodes ask for connections. It is redundant if
            // drains with slots already name all of them.
            let adds_backend =
                drain.previous.iter().any(|entry| !backends_with_slots.contains(&entry.backend));
            if drain.slots.is_empty() && !adds_backend {
                continue;
            }
            let previous = drain.previous.iter().map(|entry| entry.backend).collect();
            merged.entry(DrainKey { vip: position, previous }).or_default().extend(&drain.slots);
        }
    }
    let drain = |(DrainKey { vip, previous }, mut slots): (DrainKey, Vec<u32>)| {
        slots.sort_unstable();
        Drain { vip, previous, slots }
    };
    merged.into_iter().map(drain).collect()
}
