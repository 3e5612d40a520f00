//! Holds a plan between its staging and its commit.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::time::Instant;

use sluice_plan::{Hash, Hook, NodePlan};

use super::active_plan::RejectedFilters;
use super::allocator::Allocations;
use super::flow_evidence::Evidence;
use super::images::StagedImage;
use super::loaded_program::LoadedProgram;
use crate::error::Result;
use crate::marks::selection_marks;
use crate::outcome::InterfaceOutcome;
use crate::select::{AttachPoint, Conflict, LocalInterface, Selection};
use crate::sets::KernelSets;
use crate::slots::SlotKey;

/// A plan whose programs are loaded, pinned and self-tested, but not attached. If it is never committed, the
/// next commit removes its pins.
pub struct Staged {
    pub(super) plan: NodePlan,
    pub(super) hash: Hash,
    /// See [`code_hash`](super::loaded_program::code_hash).
    pub(super) code: Hash,
    /// Each program once, with the balancer image that it gets.
    pub(super) images: Vec<StagedImage>,
    pub(super) interfaces: Vec<LocalInterface>,
    /// Each selected interface with its program.
    pub(super) selections: Vec<(Selection, Arc<LoadedProgram>)>,
    pub(super) conflicts: Vec<Conflict>,
    pub(super) rejected: RejectedFilters,
    pub(super) evidence: Evidence,
    /// The allocations of this plan, and of the programs that still run.
    pub(super) allocations: Allocations,
    /// The owners of counter slots under this plan.
    pub(super) slot_owners: BTreeSet<SlotKey>,
    /// The owners of rate limit regions under this plan.
    pub(super) region_owners: BTreeSet<SlotKey>,
    pub(super) sets: KernelSets,
    /// The number of newly loaded programs.
    pub(super) loaded: usize,
    pub(super) begun: Instant,
}

impl Staged {
    /// Returns the directories in which the staged programs and their tables are pinned.
    pub fn pins(&self) -> Vec<&Path> {
        self.programs().map(|loaded| loaded.program.dir()).collect()
    }

    /// Yields the program of each selection. Interfaces may share a program.
    pub(super) fn programs(&self) -> impl Iterator<Item = &Arc<LoadedProgram>> {
        self.selections.iter().map(|(_, program)| program)
    }

    /// Returns the attach points that any policy selects, even if the policy cannot be applied there.
    pub(super) fn selected_points(&self) -> BTreeSet<AttachPoint> {
        let selected = self.selections.iter().map(|(selection, _)| selection.attach_point());
        selected.chain(self.conflicts.iter().map(Conflict::attach_point)).collect()
    }

    /// Returns the interfaces with Mark rules, and those that keep a previous program, which may have such
    /// rules.
    pub(super) fn marking_interfaces(&self, outcomes: &[InterfaceOutcome]) -> Result<BTreeSet<u32>> {
        let mut marking: BTreeSet<u32> =
            self.conflicts.iter().map(|conflict| conflict.interface.ifindex).collect();
        for ((selection, _), outcome) in self.selections.iter().zip(outcomes) {
            let keeps_xdp_program = selection.variant.hook == Hook::Xdp && outcome.problem.is_some();
            if keeps_xdp_program || selection_marks(&self.plan, selection)? {
                marking.insert(selection.interface.ifindex);
            }
        }
        Ok(marking)
    }
}
