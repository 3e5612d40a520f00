//! Compiles a balancer's health check and its entries in the plan's `balancing`, `services`, `advertising` and `fallback` sections.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use sluice_balance::rings::{Previous, draining_backends, vips};
use sluice_plan::{
    Advertising, BalancerSettings, Drain, Fallback, HealthCheck, Probe, ServiceSettings, TargetRef, VipRef,
};
use sluice_policy::{self as policy, AddressPool, Balancer, Tunnel};

use crate::input::BalancerInput;

/// The check of a Service's nodes, unless the balancer has its own.
const TUNNEL_CHECK: HealthCheck =
    HealthCheck { port: 0, interval_ms: 2000, timeout_ms: 1000, rise: 2, fall: 3 };

pub fn health_check(balancer: &Balancer) -> Option<HealthCheck> {
    let own = balancer.health_check.as_ref().map(|check| HealthCheck {
        port: check.port,
        interval_ms: check.interval.as_millis() as u64,
        timeout_ms: check.timeout.as_millis() as u64,
        rise: check.rise,
        fall: check.fall,
    });
    own.or(balancer.is_checked().then_some(TUNNEL_CHECK))
}

/// Returns the settings of the part that has these VIPs and targets.
pub fn settings(input: &BalancerInput, vips: &[VipRef], targets: &[TargetRef]) -> BalancerSettings {
    let balancer = input.balancer;
    let drains = if input.balances { listed_drains(input) } else { Vec::new() };
    // A node also asks checked backends during its own detours.
    let is_asked = !drains.is_empty() || balancer.is_checked();
    let backends = targets.iter().map(|target| target.backend);
    let agents: BTreeSet<IpAddr> =
        backends.filter(|backend| is_asked && input.agents.contains(backend)).collect();
    let is_mixed =
        |target: &TargetRef| target.backend.is_ipv4() != vips[target.vip as usize].address.is_ipv4();
    // The VIPs are each address with each port.
    let ports = (0..vips.len() as u32).zip(balancer.ports.iter().cycle());
    BalancerSettings {
        is_service: balancer.options.service.is_some(),
        is_gue: balancer.options.tunnel == Tunnel::Gue,
        has_client_affinity: balancer.options.client_affinity,
        mixes_families: targets.iter().any(is_mixed),
        probe: probe(balancer),
        end_ports: ports.filter_map(|(position, port)| Some((position, port.end_port?))).collect(),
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
    let vips = || input.balancer.addresses.iter().copied().filter(|_| input.balances);
    let is_withdrawn = |vip: &IpAddr| {
        input.is_empty && input.pools.iter().any(|pool| pool.withdraws_empty && pool.holds(*vip))
    };
    let layer2 = |vip: IpAddr| {
        let is_off_link = input.pools.iter().any(|pool| pool.off_link_vips.contains(&vip));
        AddressPool::layer2_of(input.pools, vip).or(is_off_link.then_some(true))
    };
    Advertising {
        layer2: vips().filter_map(|vip| Some((vip, layer2(vip)?))).collect(),
        withdrawn: vips().filter(is_withdrawn).collect(),
    }
}

/// A static backend with the weight 0 is no fallback, because the user has taken it out.
pub fn fallback(input: &BalancerInput) -> Fallback {
    let balancer = input.balancer;
    let wanted = balancer.backends.iter().filter(|backend| {
        backend.weight > 0 || (balancer.options.service.is_some() && input.health_port == 0)
    });
    let wanted: BTreeSet<IpAddr> = wanted.filter(|_| input.balances).map(|backend| backend.address).collect();
    Fallback {
        excluded: wanted.intersection(&input.unhealthy).copied().collect(),
        cluster_ip: input
            .cluster_ip
            .filter(|_| input.health_port == 0 && !advertising(input).withdrawn.is_empty()),
    }
}

fn probe(balancer: &Balancer) -> Probe {
    match balancer.health_check.as_ref().map(|check| check.probe.clone()) {
        None if balancer.is_checked() => Probe::Tunnel,
        None | Some(policy::Probe::Tcp) => Probe::Tcp,
        Some(policy::Probe::Http { path, host, tls }) => Probe::Http { path, host, tls },
        Some(policy::Probe::Grpc { service, tls }) => Probe::Grpc { service, tls },
        Some(policy::Probe::Udp { send, expect }) => Probe::Udp { send, expect },
    }
}

/// Plans carry no deadlines, so drains that differ only in those are merged.
fn listed_drains(input: &BalancerInput) -> Vec<Drain> {
    let mut merged = BTreeMap::<(u32, Vec<IpAddr>), Vec<u32>>::new();
    for (position, vip) in (0..).zip(vips(input.balancer)).filter(|(_, vip)| !input.holds_slots_of(*vip)) {
        let named = draining_backends(input.drains_of(vip).iter().filter(|drain| !drain.slots.is_empty()));
        let adds_backend =
            |previous: &[Previous]| previous.iter().any(|entry| !named.contains(&entry.backend));
        for drain in input
            .drains_of(vip)
            .iter()
            .filter(|drain| !drain.slots.is_empty() || adds_backend(&drain.previous))
        {
            let previous = drain.previous.iter().map(|entry| entry.backend).collect();
            merged.entry((position, previous)).or_default().extend(&drain.slots);
        }
    }
    let drain = |((vip, previous), mut slots): (_, Vec<u32>)| {
        slots.sort_unstable();
        Drain { vip, previous, slots }
    };
    merged.into_iter().map(drain).collect()
}
