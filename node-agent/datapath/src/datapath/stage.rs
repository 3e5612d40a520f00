//! Stages a plan by loading it alongside the active one.

use std::sync::Arc;
use std::time::Instant;

use sluice_plan::NodePlan;

use super::Datapath;
use super::allocator::Allocations;
use super::exclusion::{self, Enforcement, handle_stripped_tags, is_rejection, keep_stand_ins};
use super::loaded_program::{LoadedProgram, code_hash};
use super::programs::LoadRequest;
use super::staged::Staged;
use crate::counter_names::CounterNames;
use crate::error::{Error, Result};
use crate::load::{ImageNeeds, LoadSpec};
use crate::select::{Exclusion, LocalInterface, Selection, Variant, select};
use crate::slots::{SlotKey, SlotTable};
use crate::validate;

impl Datapath {
    /// Loads and self-tests one program for each combination of policies that an interface needs, reusing
    /// loaded programs where possible. The active plan keeps running.
    pub fn stage(&mut self, plan: &NodePlan, interfaces: &[LocalInterface]) -> Result<Staged> {
        self.try_stage(plan, interfaces).inspect_err(|_| self.clean_up())
    }

    fn try_stage(&mut self, plan: &NodePlan, interfaces: &[LocalInterface]) -> Result<Staged> {
        self.restore_shared_pins()?;
        let begun = Instant::now();
        validate::check(plan)?;
        keep_stand_ins(self.enforcement(), plan, interfaces)?;
        let names = CounterNames::of(plan)?;

        let slot_owners = names.all();
        let slots = self.allocator.allocate_slots(&slot_owners, &self.pinned)?;
        let regions = self.allocator.allocate_regions(plan, &names, &self.pinned)?;
        let sets = self.sets.of_plan(plan)?;
        let set_places = self.allocator.place_sets(&sets, &names, &self.pinned)?;
        self.node.widen_peers(self.plan(), plan, &self.pinned)?;

        let mut staged = Staged {
            plan: plan.clone(),
            hash: plan.hash(),
            code: code_hash(plan),
            images: Vec::new(),
            interfaces: interfaces.to_vec(),
            selections: Vec::new(),
            conflicts: Vec::new(),
            evidence: self.egress.evidence(plan, interfaces, &self.attachments),
            rejected: self.active.as_ref().map_or_default(|active| active.rejections_for(plan)),
            allocations: Allocations { slots, regions, set_places },
            slot_owners,
            region_owners: names.limiting(),
            sets,
            loaded: 0,
            begun,
        };
        for selected in select(plan, interfaces, self.node.site(), self.attachments.without_xdp()) {
            match selected {
                Ok(mut selection) => {
                    self.defences.exclude_paused(plan, &mut selection);
                    staged.evidence.adapt(plan, &mut selection);
                    handle_stripped_tags(self.enforcement(), plan, &mut selection);
                    let program = self.accepted_program(&mut staged, &names, &mut selection)?;
                    staged.selections.push((selection, program));
                }
                Err(conflict) => staged.conflicts.push(*conflict),
            }
        }

        let balancer_slots = names.balancer_slots(&staged.allocations.slots);
        staged.images = self.image_builder().stage(staged.programs(), plan, &balancer_slots)?;
        Ok(staged)
    }

    /// Returns the program for `selection`, after excluding the filters that the kernel rejects.
    fn accepted_program(
        &mut self,
        staged: &mut Staged,
        names: &CounterNames,
        selection: &mut Selection,
    ) -> Result<Arc<LoadedProgram>> {
        loop {
            let exclusion = match staged.rejected.get(&selection.variant) {
                Some(exclusion) => exclusion.clone(),
                None => match self.program_for(staged, names, selection) {
                    Ok(program) => return Ok(program),
                    Err(error) if is_rejection(&error) => {
                        self.find_rejected(staged, names, selection, error)?
                    }
                    Err(error) => return Err(error),
                },
            };

            let filter = &staged.plan.filters.parts[exclusion.filter];
            if self.enforcement().is_active(selection, filter) {
                return Err(Error::FilterRejected {
                    uid: filter.policy.uid.clone(),
                    problem: exclusion.problem,
                });
            }
            staged.rejected.insert(selection.variant, exclusion.clone());
            selection.exclude(&staged.plan, exclusion);
        }
    }

    fn find_rejected(
        &mut self,
        staged: &Staged,
        names: &CounterNames,
        selection: &Selection,
        error: Error,
    ) -> Result<Exclusion> {
        let plan = &staged.plan;
        let filters = self.enforcement().oldest_first(plan, selection);
        exclusion::find_rejected(plan, &filters, error, |tried_filters| {
            let variant = selection.variant.with_filters(plan, tried_filters);
            let spec = self.spec(plan, names, &staged.allocations, &variant);
            self.programs.load_unpinned(plan, &spec, &selection.interface.name, &mut self.pinned)?;
            Ok(())
        })
    }

    /// Returns a loaded program that fits the selection, or loads one.
    fn program_for(
        &mut self,
        staged: &mut Staged,
        names: &CounterNames,
        selection: &Selection,
    ) -> Result<Arc<LoadedProgram>> {
        // A node may have hundreds of interfaces, and most of them share a program.
        if let Some((_, program)) =
            staged.selections.iter().find(|(other, _)| other.variant == selection.variant)
        {
            return Ok(program.clone());
        }

        let plain = self.spec(&staged.plan, names, &staged.allocations, &selection.variant);
        let interface = &selection.interface.name;
        let request = LoadRequest { plan: &staged.plan, code: staged.code, sets: &staged.sets, interface };
        let mut find_or_load = |spec: LoadSpec| {
            for program in self.programs.all() {
                // A displaced link is moved to the front by attaching a second copy of its program.
                if program.fits(request.code, &spec) && !self.attachments.runs_displaced(program.id()) {
                    return Ok(program.clone());
                }
            }
            let program = self.programs.load(&request, spec, &mut self.pinned)?;
            staged.loaded += 1;
            Ok(Arc::new(program))
        };

        let slots = &staged.allocations.slots;
        match self.observers.observing_program(&staged.plan, slots, &plain, interface, &mut find_or_load) {
            Some(program) => Ok(program),
            None => find_or_load(plain),
        }
    }

    pub(super) fn enforcement(&self) -> Enforcement<'_> {
        Enforcement { attachments: &self.attachments, active_plan: self.plan() }
    }

    pub(super) fn spec(
        &self,
        plan: &NodePlan,
        names: &CounterNames,
        allocations: &Allocations,
        variant: &Variant,
    ) -> LoadSpec {
        let image = if variant.has_image {
            let slots = names.balancer_slots(&allocations.slots);
            let bytes = self.image_builder().bytes(plan, &variant.balancers, &slots);
            Some(ImageNeeds::of(&bytes, &slots))
        } else {
            None
        };
        // Every lookup succeeds, because the slots were allocated from these names.
        let look_up =
            |table: &SlotTable, keys: &[SlotKey]| keys.iter().filter_map(|key| table.get(key)).collect();
        LoadSpec {
            hook: variant.hook,
            mask: variant.entries,
            balancers: variant.balancers,
            entry_slots: look_up(&allocations.slots, &names.entries),
            standby_slots: look_up(&allocations.slots, &names.standby),
            image,
            limit_regions: look_up(&allocations.regions, &names.limits),
            set_places: look_up(&allocations.set_places, &names.sets),
            limit_seed: self.state().limit_seed,
            bound_to: variant.bound_to,
            has_many_cpus: self.programs.has_many_cpus(),
            samples: variant.samples,
            has_later_program: variant.has_later_program,
            records_incoming: variant.records_incoming,
            without_ethernet: variant.without_ethernet,
            capture: None,
            without_fast_path: false,
            has_test_clock: false,
            pins: Some(self.root.clone()),
        }
    }
}
