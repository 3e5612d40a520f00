//! Collects the settings of a class's standby defences, and adds the capacities of its load balancers.

use sluice_plan::{Capacity, ConnectionLimit, FlowLimit, Standby, protocol};

use crate::flatten::ordered;
use crate::input::{BalancerInput, ClassInput};

pub(crate) fn settings(input: &ClassInput) -> Vec<Standby> {
    let mut balancers: Vec<&BalancerInput> = input.balancers.iter().collect();
    balancers.sort_by_key(|input| &input.balancer.object.uid);
    let mut of_new_flows = Vec::new();
    let mut of_requests = Vec::new();
    let mut of_connections = Vec::new();
    for input in balancers {
        let options = &input.balancer.options;
        if let Some(total) = options.capacity {
            of_new_flows.extend(capacities(input, total));
        }
        if let Some(per_second) = options.request_capacity {
            of_requests.extend(capacities(input, FlowLimit { per_second, per_source: None }));
        }
        if let Some(per_source) = options.connections_per_source {
            of_connections.extend(connection_limits(input, per_source));
        }
    }
    let filters = ordered(&input.filters);
    let mut settings: Vec<Standby> =
        filters.iter().filter_map(|filter| filter.standby.as_deref().cloned()).collect();
    for standby in &mut settings {
        standby.capacities.extend_from_slice(&of_new_flows);
        standby.limits.requests.extend_from_slice(&of_requests);
        standby.connection_limits.extend_from_slice(&of_connections);
    }
    settings
}

fn connection_limits(input: &BalancerInput, per_source: u32) -> Vec<ConnectionLimit> {
    let mut limits = Vec::new();
    for &address in &input.balancer.addresses {
        let ports = input.balancer.ports.iter().filter(|port| port.protocol == protocol::TCP);
        limits.extend(ports.map(|port| ConnectionLimit {
            target: address.into(),
            ports: port.range(),
            per_source,
        }));
    }
    limits
}

/// Returns a load balancer's capacity for each address and port, with the shares of its healthy backends by their weights.
fn capacities(input: &BalancerInput, total: FlowLimit) -> Vec<Capacity> {
    let backends = input.balancer.backends.iter();
    let serving =
        backends.filter(|backend| backend.weight > 0 && !input.unhealthy.contains(&backend.address));
    let mut capacities = Vec::new();
    for &address in &input.balancer.addresses {
        let of_family = serving.clone().filter(|backend| backend.address.is_ipv4() == address.is_ipv4());
        let total_weight: u64 = of_family.clone().map(|backend| u64::from(backend.weight)).sum();
        let share =
            |weight: u16| (u64::from(total.per_second) * u64::from(weight)).div_ceil(total_weight) as u32;
        let mut shares = Vec::from_iter(of_family.map(|backend| (backend.address, share(backend.weight))));
        shares.retain(|(_, share)| *share < total.per_second);
        shares.sort_unstable();
        capacities.extend(input.balancer.ports.iter().map(|port| Capacity {
            target: address.into(),
            protocol: port.protocol,
            ports: port.range(),
            limit: total,
            shares: shares.clone(),
        }));
    }
    capacities
}
