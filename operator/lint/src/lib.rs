//! Warns about valid policies that are probably mistakes, such as a rule that never matches or an allow-list that cuts its own
//! node off. The crate does no I/O.
//!
//! # Guarantees
//! If lint reports that a rule never matches, that is true. Lint overestimates the packets of the rule, and underestimates those
//! that earlier rules decide. It does not find every such rule.

mod allow_list;
mod bounds;
mod cluster;
mod context;
mod direction;
mod dns_ports;
mod failsafe;
pub mod machine;
mod names;
mod rates;
mod shadowing;
mod traffic_class;
mod warning;

use std::net::IpAddr;

use sluice_plan::Failsafe;
use sluice_policy::Filter;

use bounds::Bounds;
pub use cluster::{Cluster, cluster_set_warning, cluster_warning};
pub use context::LintContext;
pub use direction::Direction;
pub use names::interface_name_warnings;
pub use warning::Warning;

/// Returns the warnings about a filter in the order of its rules, and then those about the whole filter.
pub fn lint(filter: &Filter, context: &LintContext) -> Vec<Warning> {
    let bounds: Vec<Bounds> = filter.rules.iter().map(Bounds::of).collect();
    let mut warnings = machine::reachability::within(filter);
    warnings.extend(rates::warnings(filter, &bounds));
    warnings.extend(dns_ports::warnings(filter));
    warnings.extend(failsafe::warnings(filter, &bounds, context));
    warnings.sort_by_cached_key(|warning| rule_position(filter, warning).unwrap_or(filter.rules.len()));

    warnings.extend(allow_list::warning(filter, context.before));
    warnings.extend(interface_name_warnings(&filter.interfaces));
    warnings
}

fn rule_position(filter: &Filter, warning: &Warning) -> Option<usize> {
    let name = warning.rule.as_ref()?;
    filter.rules.iter().position(|rule| rule.name == *name)
}

/// Runs [`lint`] on each filter, in the order in which they run.
pub fn lint_all(filters: &[&Filter], failsafe: &Failsafe, node_addresses: &[IpAddr]) -> Vec<Vec<Warning>> {
    let mut warnings = Vec::new();
    for filter in filters {
        let before = before(filter, filters);
        warnings.push(lint(filter, &LintContext { failsafe, node_addresses, before: &before }));
    }
    warnings
}

/// Returns the filters among `all` that run before `filter`.
pub fn before<'a>(filter: &Filter, all: &[&'a Filter]) -> Vec<&'a Filter> {
    all.iter().copied().filter(|other| machine::run_order(other) < machine::run_order(filter)).collect()
}
