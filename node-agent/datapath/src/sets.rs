//! Loads this node's address sets into the kernel and replaces them atomically.
//!
//! Each set has its own maps, which are filled completely and then installed in the set's slot with one update. A lookup
//! therefore sees either the old set or the new one, and changing a set loads no program.

mod blocks;
mod kernel_set;
mod layout;
mod parts;
mod places;

use sluice_plan::NodePlan;

use crate::error::{Error, Result};

pub use kernel_set::{KernelSet, KernelSets, SetOutcome};
pub(crate) use places::{SetSlots, key};

/// Returns the plan's sets, in the order of their bits.
pub(crate) fn of_plan(plan: &NodePlan, sets: &KernelSets) -> Result<KernelSets> {
    let find = |name: &String| {
        let set = sets.get(name).cloned().ok_or_else(|| Error::SetMissing { name: name.clone() })?;
        Ok((name.clone(), set))
    };
    plan.sets.iter().map(find).collect()
}
