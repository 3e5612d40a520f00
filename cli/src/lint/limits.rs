//! Warns about filters that exceed a limit of the compiler on some node.

use sluice_compile::{ClassInput, compile, inline_sets};
use sluice_lint::Warning;
use sluice_policy::{Filter, NodeSelector, Protection};
use sluice_problem::Reason;

use crate::policies::Policies;

/// Compiles each group of filters that certainly share a node: those with one selector, and those without any. Returns the
/// name of each filter that exceeds a limit, with the warning.
pub fn warnings(policies: &Policies) -> Vec<(String, Warning)> {
    let mut warnings = Vec::new();
    let sampling: Vec<Filter> = policies.protections.iter().map(Protection::sampling_filter).collect();
    let filters = || policies.filters.iter().chain(&sampling);
    let mut selectors = Vec::new();
    for filter in filters() {
        if !selectors.contains(&&filter.nodes) {
            selectors.push(&filter.nodes);
        }
    }

    for selector in selectors {
        let shares_node =
            |filter: &&Filter| filter.nodes == *selector || filter.nodes == NodeSelector::default();
        let together = Vec::from_iter(filters().filter(shares_node));
        let together = inline_sets(&policies.fleet, &together, |name| policies.sets.get(name));
        let input = ClassInput {
            bgp_peers: Vec::new(),
            filters: together.iter().map(AsRef::as_ref).collect(),
            balancers: Vec::new(),
            failsafe: policies.fleet.node_failsafe(),
            has_built_in_sets: true,
            balancer_nodes: Default::default(),
            sampling: Default::default(),
        };
        let Err(error) = compile(&input) else { continue };
        let warning = Warning { rule: None, reason: Reason::ExceedsLimit, message: error.to_string() };
        let named_warning = (error.object().name.clone(), warning);
        if !warnings.contains(&named_warning) {
            warnings.push(named_warning);
        }
    }
    warnings
}
