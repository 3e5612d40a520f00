//! Lists the counters of each rule, for a single node or summed over the fleet.
//!
//! Rules appear in policy order, including those that have matched no packet.

use std::collections::BTreeMap;

use sluice_index::ObjectKey;
use sluice_status::{Counters, StatusInput, Total, counters_of};

use crate::fleet_status::FleetStatus;
use crate::fleet_status::counter_names::CounterName;

#[derive(Clone, Debug, PartialEq)]
pub struct Counter<'v> {
    pub key: &'v ObjectKey,
    pub name: &'v str,
    pub verdict: &'v str,
    pub total: Total,
}

/// Returns the counters of the node's policies, including the remaining counters of policies that no longer select it.
pub fn of_node<'v>(fleet_status: &'v FleetStatus, node: &str) -> Vec<Counter<'v>> {
    let Some(state) = fleet_status.nodes.get(node) else { return Vec::new() };
    of_policies(fleet_status, &state.counters, |input| {
        input.nodes.binary_search_by(|expected| (*expected.node).cmp(node)).is_ok()
    })
}

/// Returns the counters of all nodes, summed since this replica became leader.
pub fn of_fleet(fleet_status: &FleetStatus) -> Vec<Counter<'_>> {
    of_policies(fleet_status, &fleet_status.totals, |input| !input.nodes.is_empty())
}

fn of_policies<'v>(
    fleet_status: &'v FleetStatus,
    all: &'v Counters,
    is_assigned: impl Fn(&StatusInput) -> bool,
) -> Vec<Counter<'v>> {
    let mut counters = Vec::new();
    for (key, (input, _)) in &fleet_status.objects {
        let mut counted = counted(&input.uid, all);
        let counter = |name, verdict, total| Counter { key, name, verdict, total };
        let entries: &[CounterName] = if is_assigned(input) { fleet_status.counter_names(key) } else { &[] };
        for entry in entries {
            let unused = vec![(entry.verdict, Total::default())];
            let totals = counted.remove(entry.name.as_str()).unwrap_or(unused);
            counters.extend(totals.into_iter().map(|(verdict, total)| counter(&entry.name, verdict, total)));
        }
        // The counters that remain are not among the policy's current ones.
        for (name, totals) in counted {
            counters.extend(totals.into_iter().map(|(verdict, total)| counter(name, verdict, total)));
        }
    }
    counters
}

/// Groups one policy's counters by name.
fn counted<'v>(uid: &str, all: &'v Counters) -> BTreeMap<&'v str, Vec<(&'v str, Total)>> {
    let mut counted: BTreeMap<&str, Vec<(&str, Total)>> = BTreeMap::new();
    for (name, verdict, total) in counters_of(all, uid) {
        counted.entry(name).or_default().push((verdict, *total));
    }
    counted
}
