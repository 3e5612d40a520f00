//! Compiles plain drop rules into tc flower filters, which a NIC can run in hardware.
//!
//! The operator calls [`compile`]. Each agent puts the pass filters of [`failsafe`] in front of the result, because they
//! depend on the node's addresses, and [`needed`] leaves out those that no drop filter overlaps.
//!
//! Flower reads fewer headers than the eBPF program. Where it cannot be exact, the filters pass the packet.

mod drivers;
mod failsafe;
mod masks;
mod overlap;
mod product;
mod rule;
mod support;
#[cfg(test)]
mod tests;

use sluice_plan::flower::FlowerFilter;
use sluice_policy::Filter;

pub use drivers::check_driver;
pub use failsafe::failsafe;
pub use overlap::needed;

/// The number of flower filters that all rules of one filter can expand to.
pub const MAX_FILTERS: usize = 1024;

/// A part of a filter that flower cannot express.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unsupported {
    /// The field, such as `spec.rules[2].match.payload`.
    pub path: String,
    /// The problem, then the fix.
    pub message: String,
}

/// Returns the drop filters of all rules, in the order of the rules.
///
/// # Errors
/// Lists every field, action, mode and default that cannot be offloaded, or the rule that exceeds [`MAX_FILTERS`].
pub fn compile(filter: &Filter) -> Result<Vec<FlowerFilter>, Vec<Unsupported>> {
    let unsupported = support::check(filter);
    if !unsupported.is_empty() {
        return Err(unsupported);
    }
    let mut filters = Vec::new();
    for (index, rule) in (0..).zip(&filter.rules) {
        let products = rule::products(&rule.matches);
        let count = products.iter().map(product::Product::count).fold(0, usize::saturating_add);
        if count > MAX_FILTERS - filters.len() {
            return Err(vec![too_many(index, count, filters.len())]);
        }
        let expanded = products.iter().flat_map(product::Product::expand);
        filters.extend(expanded.map(|conditions| rule::drop_filter(index, &rule.matches, conditions)));
    }
    Ok(filters)
}

fn too_many(rule: u16, count: usize, earlier: usize) -> Unsupported {
    Unsupported {
        path: format!("spec.rules[{rule}].match"),
        message: format!(
            "the rule expands to {count} flower filters and earlier rules to {earlier}, but the limit is {MAX_FILTERS}: \
             shorten the lists, use fewer ranges and exceptions, or move the rule to a filter that is not offloaded"
        ),
    }
}
