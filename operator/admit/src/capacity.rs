//! Validates the capacities of protections and load balancers.

use ipnet::{IpNet, Ipv4Net, Ipv6Net};
use sluice_crds::{
    Capacity as ApiCapacity, MAX_ENTRIES, MAX_FEW_ENTRIES, MAX_NEW_FLOWS, ProtectedService, ServiceProtocol,
};
use sluice_plan::protocol::{TCP, UDP};
use sluice_plan::{Capacity, FlowLimit};

use crate::addresses::prefixes;
use crate::error::Validator;

pub(crate) fn limit(found: ApiCapacity, path: &str, validator: &mut Validator) -> FlowLimit {
    let ApiCapacity { new_flows_per_second: per_second, new_flows_per_second_per_source: per_source } = found;
    validator.within(per_second, 1..=MAX_NEW_FLOWS, &format!("{path}.newFlowsPerSecond"));
    if let Some(per_source) = per_source {
        validator.within(per_source, 1..=per_second.max(1), &format!("{path}.newFlowsPerSecondPerSource"));
    }
    FlowLimit { per_second, per_source }
}

pub(crate) fn services(found: &[ProtectedService], validator: &mut Validator) -> Vec<Capacity> {
    validator.at_most(found.len(), MAX_ENTRIES, "spec.services");
    let mut capacities = Vec::new();
    for (index, ProtectedService { cidrs, protocol, port, capacity }) in
        found.iter().take(MAX_ENTRIES).enumerate()
    {
        let path = format!("spec.services[{index}]");
        validator.at_most(cidrs.len(), MAX_FEW_ENTRIES, &format!("{path}.cidrs"));
        validator.within((*port).into(), 1..=u16::MAX.into(), &format!("{path}.port"));
        let limit = limit(*capacity, &format!("{path}.capacity"), validator);
        let protocol = if *protocol == ServiceProtocol::Tcp { TCP } else { UDP };
        let targets: Vec<IpNet> = match &cidrs[..] {
            [] => vec![Ipv4Net::default().into(), Ipv6Net::default().into()],
            cidrs => prefixes(cidrs, &format!("{path}.cidrs"), validator),
        };
        capacities.extend(targets.into_iter().map(|target| Capacity {
            target,
            protocol,
            ports: *port..=*port,
            limit,
            smaller_shares: Vec::new(),
        }));
    }
    capacities
}
