//! Judges the filters that run together. Files describe no real machine, so each selector stands for one.

use std::collections::BTreeSet;
use std::net::IpAddr;

use sluice_lint::Warning;
use sluice_lint::machine::{Interface, Machine, fits_pattern};
use sluice_policy::{Filter, Interfaces, NodeSelector};

use crate::policies::Policies;

/// No real interface has a name with spaces.
const UPLINK: &str = "the default route's interface";

/// Returns each warning with the name of its filter.
pub fn warnings(policies: &Policies, addresses: &[IpAddr]) -> Vec<(String, Warning)> {
    let (mut warnings, mut selectors, mut seen) = (Vec::new(), Vec::new(), BTreeSet::new());
    let now = jiff::Timestamp::now().as_millisecond();
    let active = || policies.filters.iter().filter(move |filter| !filter.has_ended(now));
    for selector in active().map(|filter| &filter.nodes) {
        if selectors.contains(&selector) {
            continue;
        }
        selectors.push(selector);
        let filters: Vec<&Filter> = active().filter(|filter| implies(selector, &filter.nodes)).collect();
        let machine =
            Machine { name: "", interfaces: interfaces(&filters), filters, addresses: addresses.to_vec() };
        for (filter, warning) in machine.warnings(&policies.regions) {
            if seen.insert((&filter.object.name, warning.rule.clone(), warning.reason)) {
                warnings.push((filter.object.name.clone(), warning));
            }
        }
    }
    warnings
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
    let interface = |name: &str| {
        let selects = |wanted: &Interfaces| {
            wanted.default_route && (name == UPLINK || names.len() == 1)
                || wanted.names.iter().any(|wanted| wanted == name)
                || wanted
                    .patterns
                    .iter()
                    .any(|pattern| name != UPLINK && fits_pattern(pattern, name) || pattern == "*")
        };
        let filters = (0..filters.len()).filter(|at| selects(&filters[*at].interfaces)).collect();
        Interface { name: name.to_owned(), is_outward: false, filters }
    };
    names.iter().copied().chain((names.len() != 1).then_some(UPLINK)).map(interface).collect()
}
