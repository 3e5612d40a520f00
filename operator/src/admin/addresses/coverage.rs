//! Finds the outward interfaces that a policy leaves unfiltered on its own nodes.

use std::collections::{BTreeMap, BTreeSet};

use sluice_index::ObjectKey;
use sluice_proto::v1::AddressReport;

use crate::fleet_status::FleetStatus;
use crate::fleet_status::machines::{is_filtered, is_outward};

/// Limits the size of an answer for a fleet whose nodes all have other interface names.
const MAX_NAMES: usize = 16;

/// Adds the uncovered interfaces to each Drop rule.
pub fn add(status: &FleetStatus, reports: &mut [AddressReport]) {
    let mut known = BTreeMap::new();
    for rule in reports.iter_mut().flat_map(|report| &mut report.rules).filter(|rule| rule.action == "Drop") {
        let Ok(kind) = rule.kind.parse() else { continue };
        let names =
            known.entry(ObjectKey::new(kind, "", &rule.policy)).or_insert_with_key(|key| of(status, key));
        rule.uncovered_interfaces.clone_from(names);
    }
}

fn of(status: &FleetStatus, key: &ObjectKey) -> Vec<String> {
    let Some((input, _)) = status.objects.get(key) else { return Vec::new() };
    let nodes =
        status.nodes.values().filter_map(|node| Some((&node.facts.nics, node.policies.get(&input.uid)?)));
    let open = nodes.flat_map(|(nics, verdict)| {
        nics.iter().filter(move |nic| is_outward(nic) && !is_filtered(nic, nics, verdict))
    });
    let names: BTreeSet<&String> = open.map(|nic| &nic.name).collect();
    names.into_iter().take(MAX_NAMES).cloned().collect()
}
