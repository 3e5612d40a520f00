//! Validates the capacities of protections and load balancers.

use ipnet::{IpNet, Ipv4Net, Ipv6Net};
use sluice_crds::{
    Capacity as ApiCapacity, MAX_ENTRIES, MAX_FEW_ENTRIES, MAX_NEW_FLOWS, ProtectedService, ServiceProtocol,
};
use sluice_plan::protocol::{TCP, UDP};
use sluice_plan::{Capacity, FlowLimit};

use crate::addresses::prefixes;
use crate::error::Validator;

#[derive(Default)]
pub(crate) struct Rates {
    pub new_flows: Option<FlowLimit>,
    pub requests: Option<u32>,
}

#[derive(Default)]
pub(crate) struct Capacities {
    pub new_flows: Vec<Capacity>,
    pub requests: Vec<Capacity>,
}

pub(crate) fn rates(capacity: ApiCapacity, path: &str, validator: &mut Validator) -> Rates {
    let ApiCapacity {
        new_flows_per_second: new_flows,
        new_flows_per_second_per_source: per_source,
        requests_per_second: requests,
    } = capacity;
    validator.require(
        new_flows.is_some() || requests.is_some(),
        path,
        "states no rate: write newFlowsPerSecond, requestsPerSecond or both",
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
    ] {
        if let Some(rate) = rate {
            validator.within(rate, 1..=highest, &format!("{path}.{field}"));
        }
    }
    Rates { new_flows: new_flows.map(|per_second| FlowLimit { per_second, per_source }), requests }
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
        let targets: Vec<IpNet> = match &cidrs[..] {
            [] => vec![Ipv4Net::default().into(), Ipv6Net::default().into()],
            cidrs => prefixes(cidrs, &format!("{path}.cidrs"), validator),
        };
        for target in targets {
            let capacity_with =
                |limit| Capacity { target, protocol, ports: *port..=last_port, limit, shares: Vec::new() };
            capacities.new_flows.extend(rates.new_flows.map(capacity_with));
            capacities.requests.extend(requests.map(capacity_with));
        }
    }
    capacities
}
