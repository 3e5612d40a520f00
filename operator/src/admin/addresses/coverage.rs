//! Finds the outward interfaces that a policy leaves unfiltered on its own nodes.

use std::collections::{BTreeMap, BTreeSet};

use sluice_index::ObjectKey;
use sluice_proto::v1::AddressReport;

use crate::fleet_status::FleetStatus;
use crate::fleet_status::machines::{is_filtered, is_outward};

/// Limits the size of an answer for a fleet whose nodes all have other interface names.
const MAX_NAMES: usize = 16;

/// Adds the uncovered interfaces to each Drop and Reject rule.
pub fn add(status: &FleetStatus, reports: &mut [AddressReport]) {
    let mut by_policy = BTreeMap::new();
    let rules = reports.iter_mut().flat_map(|report| &mut report.rules);
    for rule in rules.filter(|rule| matches!(rule.action.as_str(), "Drop" | "Reject")) {
        let Ok(kind) = rule.kind.parse() else { continue };
        let key = ObjectKey::new(kind, "", &rule.policy);
        let names = by_policy.entry(key).or_insert_with_key(|key| uncovered_interfaces(status, key));
        rule.uncovered_interfaces.clone_from(names);
    }
}

fn uncovered_interfaces(status: &FleetStatus, key: &ObjectKey) -> Vec<String> {
    let Some((input, _)) = status.objects.get(key) else { return Vec::new() };
    let mut names = BTreeSet::new();
    for node in status.nodes.values() {
        let Some(verdict) = node.policies.get(&input.uid) else { continue };
        let nics = &node.facts.nics;
        let uncovered = nics.iter().filter(|nic| is_outward(nic) && !is_filtered(nic, nics, verdict));
        names.extend(uncovered.map(|nic| &nic.name));
    }
    names.into_iter().take(MAX_NAMES).cloned().collect()
}
