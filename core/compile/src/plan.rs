use sluice_plan::{Balancers, Failsafe, FilterPart, NodePlan, NodeSampling, Schema};
use sluice_policy::Filter;

use crate::error::CompileError;
use crate::filters::CompiledFilters;
use crate::input::ClassInput;
use crate::{balancers, bgp, failsafe, filters, standby};

/// Compiles the plan of one node class, in the schema in which a current agent receives it.
///
/// # Errors
/// The class exceeds a limit of the data plane. The error names the object that exceeds it.
pub fn compile(input: &ClassInput) -> Result<NodePlan, CompileError> {
    let bgp_peers = bgp::parts(&input.bgp_peers);
    let failsafe = bgp::failsafe(failsafe::of_class(input), &bgp_peers);
    let CompiledFilters { filters, entries, sets, failsafe_rules } = filters::filters(input, &failsafe)?;
    let (parts, tables) = balancers::balancers(&input.balancers, entries)?;
    let balancer_nodes = input.balancer_nodes.iter().copied().collect();
    let is_sampled = filters.parts.iter().any(FilterPart::is_sampled);
    let sampling = if is_sampled { input.sampling.clone() } else { NodeSampling::default() };
    Ok(NodePlan {
        schema: Schema::NEWEST,
        filters,
        balancers: Balancers { parts, tables, balancer_nodes },
        failsafe: Failsafe { rules: failsafe_rules, ..failsafe },
        sets,
        confirm_ms: confirm_ms(&input.filters),
        sampling,
        bgp_peers,
        standby: standby::settings(input),
    })
}

/// Returns the shortest confirm timeout of any filter, or 0. It applies to every change on the node.
fn confirm_ms(filters: &[&Filter]) -> u32 {
    let timeouts = filters.iter().filter_map(|filter| filter.rollout.as_ref()?.confirm_timeout);
    timeouts.min().map_or(0, |shortest| u32::try_from(shortest.as_millis()).unwrap_or(u32::MAX))
}
