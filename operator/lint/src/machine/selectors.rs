//! Derives from selectors where a policy runs, before any node has reported it.

use std::collections::BTreeSet;

use sluice_policy::{Filter, Interfaces, NodeSelector};

use super::{ContainerNetwork, Interface, Machine};

/// No real interface has a name with spaces.
const UPLINK: &str = "the default route's interface";
const LOOPBACK: &str = "lo";

impl<'a> Machine<'a> {
    /// Returns a likely node of this selector, with the filters that all such nodes have.
    pub fn assumed(nodes: &NodeSelector, all: impl Iterator<Item = &'a Filter>) -> Machine<'a> {
        let filters = Vec::from_iter(all.filter(|filter| implies(nodes, &filter.nodes)));
        let container_networks = ContainerNetwork::defaults();
        Machine { interfaces: interfaces(&filters), filters, container_networks, ..Machine::default() }
    }

    /// Returns a machine with the interfaces of `filter`. Each has those of the `others` that the selectors guarantee there.
    pub fn around(filter: &'a Filter, others: &[&'a Filter]) -> Machine<'a> {
        let mut filters: Vec<&Filter> =
            others.iter().copied().filter(|other| implies(&filter.nodes, &other.nodes)).collect();
        filters.push(filter);

        let selector = &filter.interfaces;
        let mut names: Vec<&str> =
            selector.names.iter().chain(&selector.patterns).map(String::as_str).collect();
        if selector.default_route || selector.outward {
            names.push(UPLINK);
        }
        let interfaces = names.into_iter().map(|name| interface(name, false, &filters)).collect();
        Machine { interfaces, filters, ..Machine::default() }
    }
}

pub fn fits_pattern(pattern: &str, name: &str) -> bool {
    pattern == name || glob::Pattern::new(pattern).is_ok_and(|glob| glob.matches(name))
}

/// Whether the selector takes this interface. Alternative names are not known here, and every interface but the loopback counts
/// as outward.
pub fn selects(selector: &Interfaces, name: &str, has_default_route: bool) -> bool {
    (selector.default_route && has_default_route)
        || (selector.outward && name != LOOPBACK)
        || selector.names.iter().any(|listed| listed == name)
        || selector.patterns.iter().any(|pattern| fits_pattern(pattern, name))
}

/// Whether every node of `narrow` is a node of `wide`.
fn implies(narrow: &NodeSelector, wide: &NodeSelector) -> bool {
    wide.match_labels.iter().all(|(key, value)| narrow.match_labels.get(key) == Some(value))
        && wide.requirements.iter().all(|requirement| narrow.requirements.contains(requirement))
}

/// Returns an interface for each name and pattern. If the filters name only one, it is taken to have the default route.
fn interfaces(filters: &[&Filter]) -> Vec<Interface> {
    let mut names: BTreeSet<&str> =
        filters.iter().flat_map(|filter| &filter.interfaces.names).map(String::as_str).collect();
    for pattern in filters.iter().flat_map(|filter| &filter.interfaces.patterns) {
        if !names.iter().any(|name| fits_pattern(pattern, name)) {
            names.insert(pattern);
        }
    }
    let is_only_interface = names.len() == 1;
    let mut interfaces: Vec<Interface> =
        names.iter().map(|name| interface(name, is_only_interface, filters)).collect();
    if !is_only_interface {
        interfaces.push(interface(UPLINK, false, filters));
    }
    interfaces
}

/// `name` is a name, a pattern or [`UPLINK`].
fn interface(name: &str, has_default_route: bool, filters: &[&Filter]) -> Interface {
    let is_selected = |selector: &Interfaces| match name {
        UPLINK => {
            selector.default_route
                || selector.outward
                || selector.patterns.iter().any(|pattern| pattern == "*")
        }
        _ => selects(selector, name, has_default_route),
    };
    let filters = (0..filters.len())
        .filter(|position| is_selected(&filters[*position].selected_interfaces()))
        .collect();
    Interface { name: name.to_owned(), filters, ..Interface::default() }
}
