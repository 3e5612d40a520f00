//! Lists the counters of each rule, for one node or summed over the fleet.
//!
//! Rules appear in policy order, including those that have matched no packet.

use std::collections::BTreeMap;

use sluice_index::ObjectKey;
use sluice_policy::{Action, Balancer, Filter, Mode};
use sluice_status::{Counters, StatusInput, Total, counters_of};

use crate::fleet_status::FleetStatus;

/// Counter name of a filter's default action.
const DEFAULT: &str = "_default";
/// Of packets that connections of the node's own take.
const ESTABLISHED: &str = "_established";

/// A name under which a policy counts, and as what.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CounterName {
    pub name: String,
    pub verdict: &'static str,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Counter<'v> {
    pub key: &'v ObjectKey,
    pub name: &'v str,
    pub verdict: &'v str,
    pub total: Total,
}

/// The verdict is what a rule says; a packet can meet another one, as a later fragment does under
/// `laterFragments: Drop`, and is then counted apart.
pub fn of_filter(filter: &Filter) -> Vec<CounterName> {
    let verdict = |mode: Mode, action: Action| match (filter.mode, mode, action) {
        (Mode::Audit, ..) | (_, Mode::Audit, _) => "audited",
        (_, _, Action::Pass) => "pass",
        (_, _, Action::Drop) => "drop",
        (_, _, Action::Next) => "next",
        (
            _,
            _,
            Action::Count | Action::RateLimit(_) | Action::Mark(_) | Action::Shape(_) | Action::Challenge,
        ) => "continue",
        (_, _, Action::Redirect(_)) => "redirect",
    };
    let mut entries = Vec::new();
    if filter.allow_established {
        let verdict = verdict(Mode::Enforce, Action::Pass);
        entries.push(CounterName { name: ESTABLISHED.to_owned(), verdict });
    }
    let rules = filter.rules.iter();
    entries.extend(
        rules.map(|rule| CounterName { name: rule.name.clone(), verdict: verdict(rule.mode, rule.action) }),
    );
    if filter.default_action != Action::Next {
        let verdict = verdict(Mode::Enforce, filter.default_action);
        entries.push(CounterName { name: DEFAULT.to_owned(), verdict });
    }
    entries
}

pub fn of_balancer(balancer: &Balancer) -> Vec<CounterName> {
    let pairs = sluice_compile::balance::vips(balancer).flat_map(|vip| {
        let backends = balancer.backends_of(vip.address).map(|backend| backend.address);
        backends.map(move |backend| CounterName { name: format!("{vip}>{backend}"), verdict: "pass" })
    });
    pairs.collect()
}

/// Of every policy that the node enforces, and what still counts of a policy that it no longer does.
pub fn of_node<'v>(fleet_status: &'v FleetStatus, node: &str) -> Vec<Counter<'v>> {
    let Some(state) = fleet_status.nodes.get(node) else { return Vec::new() };
    of_policies(fleet_status, &state.counters, |input| {
        input.nodes.binary_search_by(|expected| (*expected.node).cmp(node)).is_ok()
    })
}

/// The same of all nodes together, since this replica decides.
pub fn of_fleet(fleet_status: &FleetStatus) -> Vec<Counter<'_>> {
    of_policies(fleet_status, &fleet_status.totals, |input| !input.nodes.is_empty())
}

fn of_policies<'v>(
    fleet_status: &'v FleetStatus,
    all: &'v Counters,
    is_here: impl Fn(&StatusInput) -> bool,
) -> Vec<Counter<'v>> {
    let mut counters = Vec::new();
    for (key, (input, _)) in &fleet_status.objects {
        let mut counted = counted(&input.uid, all);
        let counter = |name, verdict, total| Counter { key, name, verdict, total };
        let entries: &[CounterName] = if is_here(input) { fleet_status.counter_names(key) } else { &[] };
        for entry in entries {
            let never = vec![(entry.verdict, Total::default())];
            let found = counted.remove(entry.name.as_str()).unwrap_or(never);
            counters.extend(found.into_iter().map(|(verdict, total)| counter(&entry.name, verdict, total)));
        }
        for (name, found) in counted {
            counters.extend(found.into_iter().map(|(verdict, total)| counter(name, verdict, total)));
        }
    }
    counters
}

/// What counted for one policy, by name.
fn counted<'v>(uid: &str, all: &'v Counters) -> BTreeMap<&'v str, Vec<(&'v str, Total)>> {
    let mut counted: BTreeMap<&str, Vec<(&str, Total)>> = BTreeMap::new();
    for (name, verdict, total) in counters_of(all, uid) {
        counted.entry(name).or_default().push((verdict, *total));
    }
    counted
}
