//! What is valid and yet hardly meant: rules that can never match, an allow-list that cuts its own node off, drops that
//! failsafe traffic does not heed, packets that are limited twice. Pure.
//!
//! # Guarantees
//! A rule that is said never to match never does: every set here is exact, or too large where it stands for what a rule
//! matches and too small where it stands for what was decided before. Not every such rule is found.

mod allow_list;
mod cluster;
mod context;
mod direction;
mod dns_ports;
mod empty_fields;
mod failsafe;
pub mod machine;
mod match_space;
mod names;
mod open_ports;
mod ranges;
mod rates;
mod traffic_class;
mod warning;

use std::net::IpAddr;

use sluice_plan::Failsafe;
use sluice_policy::Filter;

pub use cluster::{Cluster, cluster_set_warning, cluster_warning};
pub use context::LintContext;
pub use direction::Direction;
pub use empty_fields::empty_field_warnings;
pub use failsafe::{SSH_NOTE, ssh_note};
pub use names::{interface_name_warnings, object_name_warning};
pub use open_ports::failsafe_notes;
pub use warning::{Reason, Warning};

/// Returns the warnings about a filter in the order of its rules, and then those about the whole filter.
pub fn lint(filter: &Filter, around: &LintContext) -> Vec<Warning> {
    let reaches: Vec<_> =
        filter.rules.iter().map(|rule| match_space::of_rule(&rule.matches, rule.later_fragments)).collect();
    let certain: Vec<_> =
        filter.rules.iter().map(|rule| match_space::certain(&rule.matches, rule.later_fragments)).collect();
    let mut warnings = machine::reachability::within(filter);
    warnings.extend(rates::warnings(filter, &reaches, &certain));
    warnings.extend(dns_ports::warnings(filter));
    warnings.extend(failsafe::warnings(filter, &certain, around));
    let place =
        |name: &str| filter.rules.iter().position(|rule| rule.name == name).unwrap_or(filter.rules.len());
    warnings.sort_by_key(|warning| warning.rule.as_deref().map_or(filter.rules.len(), place));
    warnings.extend(allow_list::warning(filter, around.before));
    warnings.extend(interface_name_warnings(&filter.interfaces));
    warnings.extend(object_name_warning(&filter.object));
    warnings
}

/// Runs [`lint`] on each filter, in the order that priorities and names give them.
pub fn lint_all(filters: &[&Filter], failsafe: &Failsafe, node_addresses: &[IpAddr]) -> Vec<Vec<Warning>> {
    let of = |filter: &&Filter| {
        lint(filter, &LintContext { failsafe, node_addresses, before: &before(filter, filters) })
    };
    filters.iter().map(of).collect()
}

/// Returns the filters among `all` that run before `filter`.
pub fn before<'a>(filter: &Filter, all: &[&'a Filter]) -> Vec<&'a Filter> {
    all.iter().copied().filter(|other| machine::run_order(other) < machine::run_order(filter)).collect()
}
