//! Validates the capacities of protections and load balancers.

use ipnet::{IpNet, Ipv4Net, Ipv6Net};
use sluice_crds::{
    Capacity as ApiCapacity, MAX_ENTRIES, MAX_FEW_ENTRIES, MAX_NEW_FLOWS, ProtectedService, ServiceProtocol,
};
use sluice_plan::protocol::{TCP, UDP};
use sluice_plan::{Capacity, ConnectionLimit, FlowLimit};

use crate::addresses::prefixes;
use crate::error::Validator;

#[derive(Default)]
pub(crate) struct Rates {
    pub new_flows: Option<FlowLimit>,
    pub requests: Option<u32>,
    pub connections_per_source: Option<u32>,
}

#[derive(Default)]
pub(crate) struct Capacities {
    pub new_flows: Vec<Capacity>,
    pub requests: Vec<Capacity>,
    pub connections: Vec<ConnectionLimit>,
}

pub(crate) fn rates(capacity: ApiCapacity, path: &str, validator: &mut Validator) -> Rates {
    let ApiCapacity {
        new_flows_per_second: new_flows,
        new_flows_per_second_per_source: per_source,
        requests_per_second: requests,
        connections_per_source,
    } = capacity;
    validator.require(
        new_flows.is_some() || requests.is_some() || connections_per_source.is_some(),
        path,
        "states no limit: write newFlowsPerSecond, requestsPerSecond or connectionsPerSource",
    );
    validator.require(
        per_source.is_none() || new_flows.is_some(),
        path,
        "newFlowsPerSecondPerSource needs a total: add newFlowsPerSecond",
    );
    for (field, rate, highest) in [
        ("newFlowsPerSecond", new_flows, MAX_NEW_FLOWS),
        ("newFlowsPerSecondPerSource", per_source, new_flows.unwrap_or(MAX_NEW_FLOWS).max(1)),
        ("requestsPerSecond", requests, MAX_NEW_FLOWS),
        ("connectionsPerSource", connections_per_source, MAX_NEW_FLOWS),
    ] {
        if let Some(rate) = rate {
            validator.within(rate, 1..=highest, &format!("{path}.{field}"));
        }
    }
    Rates {
        new_flows: new_flows.map(|per_second| FlowLimit { per_second, per_source }),
        requests,
        connections_per_source,
    }
}

pub(crate) fn services(services: &[ProtectedService], validator: &mut Validator) -> Capacities {
    validator.at_most(services.len(), MAX_ENTRIES, "spec.services");
    let mut capacities = Capacities::default();
    for (index, service) in services.iter().take(MAX_ENTRIES).enumerate() {
        let ProtectedService { cidrs, protocol, port, end_port, capacity } = service;
        let path = format!("spec.services[{index}]");
        validator.at_most(cidrs.len(), MAX_FEW_ENTRIES, &format!("{path}.cidrs"));
        validator.within((*port).into(), 1..=u16::MAX.into(), &format!("{path}.port"));
        let last_port = end_port.unwrap_or(*port);
        if last_port < *port {
            validator.reject(
                format!("{path}.endPort"),
                format!("{last_port} is below port: write {port} to 65535"),
            );
        }
        let rates = rates(*capacity, &format!("{path}.capacity"), validator);
        let requests = rates.requests.map(|per_second| FlowLimit { per_second, per_source: None });
        let protocol = if *protocol == ServiceProtocol::Tcp { TCP } else { UDP };
        validator.require(
            protocol == TCP || rates.connections_per_source.is_none(),
            &path,
            "connectionsPerSource needs the protocol TCP: for UDP, write newFlowsPerSecondPerSource",
        );
        let targets: Vec<IpNet> = match &cidrs[..] {
            [] => vec![Ipv4Net::default().into(), Ipv6Net::default().into()],
            cidrs => prefixes(cidrs, &format!("{path}.cidrs"), validator),
        };
        for target in targets {
            let capacity_with =
                |limit| Capacity { target, protocol, ports: *port..=last_port, limit, shares: Vec::new() };
            capacities.new_flows.extend(rates.new_flows.map(capacity_with));
            capacities.requests.extend(requests.map(capacity_with));
            let limit_with = |per_source| ConnectionLimit { target, ports: *port..=last_port, per_source };
            capacities.connections.extend(rates.connections_per_source.map(limit_with));
        }
    }
    capacities
}
