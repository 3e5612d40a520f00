//! Compiles a class with the exceptions that keep feeds from blocking the fleet's own networks.

use std::borrow::Cow;

use sluice_compile::{ClassInput, CompileError, compile, filter_hash};
use sluice_plan::NodePlan;
use sluice_sets::FeedExceptions;

/// The plan names each filter with the hash of its spec, which a takeover compares and which no feed may change.
pub fn compile_with(exceptions: &FeedExceptions, input: ClassInput) -> Result<NodePlan, CompileError> {
    let enforced: Vec<_> = input.filters.iter().map(|filter| exceptions.apply(filter)).collect();
    let mut plan = compile(&ClassInput { filters: enforced.iter().map(AsRef::as_ref).collect(), ..input })?;

    let changed =
        input.filters.iter().zip(&enforced).filter(|(_, enforced)| matches!(enforced, Cow::Owned(_)));
    for (filter, _) in changed {
        if let Some(part) = plan.filters.parts.iter_mut().find(|part| part.policy.uid == filter.object.uid) {
            part.policy.hash = filter_hash(filter);
        }
    }
    Ok(plan)
}
