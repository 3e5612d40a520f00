//! Looks addresses up for the admin API: whether they are the fleet's own, and which sets and rules apply to them.

mod coverage;
mod listings;
mod node_rules;
pub mod origins;
mod rules;
#[cfg(test)]
mod tests;

use std::net::IpAddr;

use ipnet::IpNet;
use sluice_crds::{Kind, MAX_SET_ENTRIES};
use sluice_index::ObjectKey;
use sluice_lint::Reason;
use sluice_proto::v1::{AddressReport, AddressRule, HostAddresses, LookUpAddressesRequest};
use tonic::Status;

use super::visibility::Visibility;
use crate::fleet_status::FleetStatus;

pub fn look_up(
    status: &FleetStatus,
    visibility: &Visibility,
    request: &LookUpAddressesRequest,
) -> Result<Vec<AddressReport>, Status> {
    if request.prefixes.len() > MAX_SET_ENTRIES {
        return Err(Status::invalid_argument(format!("name at most {MAX_SET_ENTRIES} addresses at once")));
    }
    let has_details = request.all_rules && request.prefixes.len() == 1;
    let machines = status.attached_machines();
    let report = |text: &String| {
        let prefix: IpNet =
            text.parse().map_err(|_| Status::invalid_argument(format!("{text:?} is not a prefix")))?;
        let (facts, address) = (&status.addresses, prefix.addr());
        let open = facts.fleet.failsafe.ports.iter().filter(|entry| {
            let is_admin = || facts.fleet.admin_prefixes().any(|prefix| prefix.contains(&address));
            entry.is_open_to(address) && (!facts.fleet.restricts(entry) || is_admin())
        });
        let rules = rules::of(facts, &machines, address, request.all_rules).into_iter();
        let visible = status.objects.iter().filter(|(key, _)| visibility.allows(key));
        let mut of_nodes = Vec::from_iter(
            visible.filter_map(|(_, (input, _))| node_rules::of(facts, input.mitigation()?, address)),
        );
        of_nodes.retain(|rule| request.all_rules || rule.by_address);
        // The reachable ports follow from the filters alone.
        let has_ports = has_details && of_nodes.iter().all(|rule| rule.audited || !rule.by_address);
        Ok(AddressReport {
            own: own(status, prefix).unwrap_or_default(),
            open_ports: open
                .map(|entry| format!("{} {}", if entry.protocol == 6 { "TCP" } else { "UDP" }, entry.port))
                .collect(),
            reachable: if has_ports { super::open_ports::of_source(status, address) } else { Vec::new() },
            ended_blocks: Vec::new(),
            listings: listings::of(facts, address),
            origin: origins::of(facts, address),
            rules: rules.filter_map(|rule| with_nodes(status, visibility, rule)).chain(of_nodes).collect(),
        })
    };
    let mut reports = request.prefixes.iter().map(report).collect::<Result<Vec<_>, Status>>()?;
    coverage::add(status, &mut reports);
    Ok(reports)
}

pub fn hosts(status: &FleetStatus, visibility: &Visibility) -> Vec<HostAddresses> {
    let visible = status.hosts.iter().filter(|_| visibility.allows_all(Kind::XdpAddressSet));
    let hosts = visible.map(|(name, state)| HostAddresses {
        name: name.clone(),
        addresses: state.addresses.iter().map(IpAddr::to_string).collect(),
        resolved_at: state.resolved_at,
        error: state.error.clone(),
    });
    hosts.collect()
}

/// Returns `None` if the caller may not see the rule, or its policy selects no node.
fn with_nodes(status: &FleetStatus, visibility: &Visibility, rule: AddressRule) -> Option<AddressRule> {
    let key = ObjectKey::new(rule.kind.parse().ok()?, "", &rule.policy);
    let (input, nodes) =
        status.objects.get(&key).filter(|(_, nodes)| nodes.desired > 0 && visibility.allows(&key))?;
    let mut shadowed = input.warnings().iter().filter(|warning| warning.reason == Reason::ShadowedByFilter);
    let shadowed = shadowed.find(|warning| warning.rule.as_deref().unwrap_or("_default") == rule.rule);
    Some(AddressRule {
        shadowed: shadowed.map(|warning| warning.message.clone()).unwrap_or_default(),
        programmed: nodes.programmed + nodes.partly_programmed,
        desired: nodes.desired,
        ..rule
    })
}

/// Describes one of the fleet's own addresses within `prefix`.
fn own(status: &FleetStatus, prefix: IpNet) -> Option<String> {
    let facts = &status.addresses;
    let is_within = |address: &IpAddr| prefix.contains(address);
    if let Some(net) = facts.cluster.overlap(prefix) {
        let of_node = status.nodes.iter().find_map(|(name, node)| {
            let address = node.facts.addresses.iter().filter_map(|text| text.parse().ok()).find(is_within)?;
            Some(format!("the address {address} of node {name}"))
        });
        return of_node
            .or_else(|| Some(format!("{net}, which belongs to the cluster's nodes, pods or control plane")));
    }
    let admins = facts.fleet.admin_prefixes().find(|net| net.contains(&prefix) || prefix.contains(net));
    let vip =
        || status.balancers.iter().flat_map(|balancer| balancer.addresses.iter().copied()).find(is_within);
    let service =
        || facts.desired.services.iter().flat_map(|services| services.keys().copied()).find(is_within);
    let backend = || {
        let backends = status.balancers.iter().flat_map(|balancer| &balancer.backends);
        backends.map(|backend| backend.address).find(is_within)
    };
    admins
        .map(|net| format!("{net} of adminNetworks"))
        .or_else(|| {
            vip()
                .or_else(service)
                .map(|address| format!("the address {address} of a Service or load balancer"))
        })
        .or_else(|| backend().map(|address| format!("the backend {address} of a load balancer")))
        .or_else(|| local_range(prefix))
}

/// Describes the loopback or link-local range that overlaps `prefix`. Routers and neighbour discovery use link-local addresses.
fn local_range(prefix: IpNet) -> Option<String> {
    let ranges = [
        ("127.0.0.0/8", "loopback"),
        ("::1/128", "loopback"),
        ("169.254.0.0/16", "link-local"),
        ("fe80::/10", "link-local"),
    ];
    ranges.into_iter().find_map(|(range, name)| {
        let net: IpNet = range.parse().ok()?;
        (net.contains(&prefix) || prefix.contains(&net)).then(|| format!("the {name} range {net}"))
    })
}
