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
    let now_ms = jiff::Timestamp::now().as_millisecond();
    let active = || policies.filters.iter().filter(move |filter| !filter.has_ended(now_ms));
    for selector in active().map(|filter| &filter.nodes) {
        if selectors.contains(&selector) {
            continue;
        }
        selectors.push(selector);
        let machine = Machine { addresses: addresses.to_vec(), ..Machine::assumed(selector, active()) };
        for (filter, warning) in machine.warnings(&policies.regions) {
            // A filter can run on several machines, but each of its warnings is reported once.
            let is_new = seen.insert((&filter.object.name, warning.rule.clone(), warning.reason));
            if is_new {
                warnings.push((filter.object.name.clone(), warning));
            }
        }
    }
    warnings
}
