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
use sluice_plan::FailsafeEntry;
use sluice_problem::Reason;
use sluice_proto::v1::{AddressReport, AddressRule, HostAddresses, LookUpAddressesRequest};
use tonic::Status;

use super::visibility::Visibility;
use crate::fleet_status::FleetStatus;
use crate::fleet_status::address_facts::AddressFacts;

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
    let facts = &status.addresses;

    let parse = |text: &String| {
        text.parse().map_err(|_| Status::invalid_argument(format!("{text:?} is not a prefix")))
    };
    let prefixes: Vec<IpNet> = request.prefixes.iter().map(parse).collect::<Result<_, _>>()?;
    let addresses = prefixes.iter().map(IpNet::addr).collect();
    let candidates = rules::Candidates::of(facts, &addresses, request.all_rules);
    let listings = listings::of(facts, addresses);

    let mut reports = Vec::new();
    for prefix in prefixes {
        let address = prefix.addr();

        let filter_rules = rules::of(&candidates, &machines, address);
        let filter_rules = filter_rules.into_iter().filter_map(|rule| with_nodes(status, visibility, rule));
        let mut defences = defences_of_nodes(status, visibility, address);
        defences.retain(|rule| request.all_rules || rule.by_address);

        // The reachable ports follow from the filters alone.
        let has_ports = has_details && defences.iter().all(|rule| rule.audited || !rule.by_address);
        reports.push(AddressReport {
            own: describe_own_address(status, prefix).unwrap_or_default(),
            open_ports: exempt_ports(facts, address),
            reachable: if has_ports { super::open_ports::of_source(status, address) } else { Vec::new() },
            ended_blocks: Vec::new(),
            listings: listings[&address].clone(),
            origin: origins::of(facts, address),
            rules: filter_rules.chain(defences).collect(),
        });
    }
    coverage::add(status, &mut reports);
    Ok(reports)
}

/// Returns the rules that nodes have armed or proposed by themselves, as far as the caller may see them.
fn defences_of_nodes(status: &FleetStatus, visibility: &Visibility, address: IpAddr) -> Vec<AddressRule> {
    let visible = status.objects.iter().filter(|(key, _)| visibility.allows(key));
    let records = visible.filter_map(|(_, (input, _))| input.mitigation());
    records.filter_map(|record| node_rules::of(&status.addresses, record, address)).collect()
}

/// Returns the failsafe's ports at which no rule applies to `source`, each as in `TCP 22`.
fn exempt_ports(facts: &AddressFacts, source: IpAddr) -> Vec<String> {
    let is_trusted =
        facts.cluster.contains(source) || facts.fleet.admin_prefixes().any(|prefix| prefix.contains(&source));
    let is_exempt = |entry: &&FailsafeEntry| entry.lists(source) || (is_trusted && entry.sources.is_empty());
    facts.fleet.failsafe.ports.iter().filter(is_exempt).map(FailsafeEntry::name).collect()
}

pub fn hosts(status: &FleetStatus, visibility: &Visibility) -> Vec<HostAddresses> {
    if !visibility.allows_all(Kind::XdpAddressSet) {
        return Vec::new();
    }
    let hosts = status.hosts.iter().map(|(name, state)| HostAddresses {
        name: name.clone(),
        addresses: state.recent_addresses().iter().map(IpAddr::to_string).collect(),
        resolved_at: state.resolved_at,
        error: state.error.clone(),
    });
    hosts.collect()
}

/// Adds the node counts and the shadowing filter. Returns `None` if the caller may not see the rule, or its policy selects no node.
fn with_nodes(status: &FleetStatus, visibility: &Visibility, rule: AddressRule) -> Option<AddressRule> {
    let key = ObjectKey::new(rule.kind.parse().ok()?, "", &rule.policy);
    let (input, nodes) = status.objects.get(&key)?;
    if nodes.desired == 0 || !visibility.allows(&key) {
        return None;
    }

    let shadowed = input.warnings().iter().find(|warning| {
        warning.reason == Reason::ShadowedByFilter
            && warning.rule.as_deref().unwrap_or("_default") == rule.rule
    });
    // The rule of a filter with an invalid edit belongs to the last valid version.
    let programmed =
        if input.rejection.is_some() { nodes.running } else { nodes.programmed + nodes.partly_programmed };
    Some(AddressRule {
        shadowed: shadowed.map_or_default(|warning| warning.message.clone()),
        programmed,
        desired: nodes.desired,
        ..rule
    })
}

/// Describes one of the fleet's own addresses within `prefix`.
fn describe_own_address(status: &FleetStatus, prefix: IpNet) -> Option<String> {
    let facts = &status.addresses;
    let is_within = |address: &IpAddr| prefix.contains(address);

    if let Some(net) = facts.cluster.overlap(prefix) {
        for (name, node) in &status.nodes {
            let mut addresses = node.facts.addresses.iter().filter_map(|text| text.parse().ok());
            if let Some(address) = addresses.find(is_within) {
                return Some(format!("the address {address} of node {name}"));
            }
        }
        return Some(format!("{net}, which belongs to the cluster's nodes, pods or control plane"));
    }

    if let Some(net) = facts.fleet.admin_prefixes().find(|net| net.contains(&prefix) || prefix.contains(net))
    {
        return Some(format!("{net} of adminNetworks"));
    }

    for (name, node) in &status.nodes {
        for (role, addresses) in [("gateway", &node.facts.gateways), ("name server", &node.facts.resolvers)] {
            if let Some(address) = addresses.iter().filter_map(|text| text.parse().ok()).find(is_within) {
                return Some(format!("the {role} {address} of node {name}"));
            }
        }
    }

    let vips = status.balancers.iter().flat_map(|balancer| balancer.addresses.iter().copied());
    let service_addresses = facts.desired.services.iter().flat_map(|services| services.keys().copied());
    if let Some(address) = vips.chain(service_addresses).find(is_within) {
        return Some(format!("the address {address} of a Service or load balancer"));
    }

    let backends = status.balancers.iter().flat_map(|balancer| &balancer.backends);
    if let Some(address) = backends.map(|backend| backend.address).find(is_within) {
        return Some(format!("the backend {address} of a load balancer"));
    }
    local_range(prefix)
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
