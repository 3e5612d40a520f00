//! Judges the filters that run together. Files describe no real machine, so each selector stands for a machine.

use std::collections::BTreeSet;
use std::net::IpAddr;

use sluice_lint::Warning;
use sluice_lint::machine::Machine;

use crate::policies::Policies;

/// Returns each warning with the name of its filter.
pub fn warnings(policies: &Policies, addresses: &[IpAddr]) -> Vec<(String, Warning)> {
    let mut warnings = Vec::new();
    let mut selectors = Vec::new();
    let mut seen = BTreeSet::new();
    let now = jiff::Timestamp::now().as_millisecond();
    let active = || policies.filters.iter().filter(move |filter| !filter.has_ended(now));
    for selector in active().map(|filter| &filter.nodes) {
        if selectors.contains(&selector) {
            continue;
        }
        selectors.push(selector);
        let machine = Machine { addresses: addresses.to_vec(), ..Machine::assumed(selector, active()) };
        for (filter, warning) in machine.warnings(&policies.regions) {
            if seen.insert((&filter.object.name, warning.rule.clone(), warning.reason)) {
                warnings.push((filter.object.name.clone(), warning));
            }
        }
    }
    warnings
}
