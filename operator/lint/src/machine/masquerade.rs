//! Warns about outgoing rules for the address of a container, which masquerading replaces before the packet reaches tc egress.

use ipnet::Ipv4Net;
use sluice_policy::{Filter, PrefixSet, Rule};
use sluice_problem::Reason;

use super::{Interface, Machine};
use crate::direction::Direction;
use crate::warning::Warning;

/// The default networks of Docker, podman, k3s and flannel, with their bridges.
const DEFAULT_NETWORKS: [(&str, &str); 4] = [
    ("172.17.0.0/16", "docker0"),
    ("10.88.0.0/16", "podman0"),
    ("10.42.0.0/16", "cni0"),
    ("10.244.0.0/16", "cni0"),
];

/// A private network of a machine's containers or pods. IPv6 networks are usually routed, so they do not count.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ContainerNetwork {
    pub prefix: Ipv4Net,
    /// The interface on which its packets arrive. `None` if each pod has its own.
    pub bridge: Option<String>,
}

impl ContainerNetwork {
    /// Returns the networks that a machine is assumed to have if no agent has described it.
    pub(super) fn defaults() -> Vec<ContainerNetwork> {
        let network = |(prefix, bridge): (&str, &str)| {
            Some(ContainerNetwork { prefix: prefix.parse().ok()?, bridge: Some(bridge.to_owned()) })
        };
        DEFAULT_NETWORKS.into_iter().filter_map(network).collect()
    }
}

pub fn warnings<'a>(machine: &Machine<'a>) -> Vec<(&'a Filter, Warning)> {
    let mut warnings = Vec::new();
    for interface in machine.interfaces.iter().filter(|interface| leads_outside(machine, interface)) {
        let filters = interface.filters.iter().map(|position| machine.filters[*position]);
        for filter in filters.filter(|filter| Direction::of(filter) == Direction::Outgoing) {
            for rule in &filter.rules {
                if let Some(warning) = warning(machine, interface, rule) {
                    warnings.push((filter, warning));
                }
            }
        }
    }
    warnings
}

/// Whether the interface may lead to other machines. Without a report of the machine, every interface but the bridges may
/// lead outside.
fn leads_outside(machine: &Machine, interface: &Interface) -> bool {
    let is_bridge =
        machine.container_networks.iter().any(|network| network.bridge.as_ref() == Some(&interface.name));
    let is_reported = machine.outward().next().is_some();
    !is_bridge && (interface.is_outward || !is_reported)
}

fn warning(machine: &Machine, interface: &Interface, rule: &Rule) -> Option<Warning> {
    if rule.matches.destinations.as_ref().is_some_and(|destinations| are_containers(machine, destinations)) {
        return None;
    }
    let sources = rule.matches.sources.as_ref()?;
    let (source, network) =
        sources.v4.iter().find_map(|source| Some((source, network_of(machine, source)?)))?;
    let place = match &network.bridge {
        Some(bridge) => format!("interfaces: {{names: [{bridge}]}}"),
        None => "patterns for the pods' interfaces".to_owned(),
    };
    let message = format!(
        "misses the packets from {source} on {}, because masquerading replaces a container's address first: move the rule to a \
         filter with {place} and attach: {{hook: TcIngress}}",
        interface.name
    );
    Some(Warning { rule: Some(rule.name.clone()), reason: Reason::SourceMasqueraded, message })
}

/// Whether all of the addresses belong to containers. Traffic to those is not masqueraded.
fn are_containers(machine: &Machine, addresses: &PrefixSet) -> bool {
    !addresses.is_open()
        && addresses.sets.is_empty()
        && addresses.v4.iter().all(|prefix| network_of(machine, prefix).is_some())
}

fn network_of<'m>(machine: &'m Machine, prefix: &Ipv4Net) -> Option<&'m ContainerNetwork> {
    machine.container_networks.iter().find(|network| network.prefix.contains(prefix))
}
