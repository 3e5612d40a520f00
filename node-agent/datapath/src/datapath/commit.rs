//! Commits a staged plan: freezes its maps, reads them back, swaps the programs, and rolls back if a step fails.

use std::collections::BTreeSet;
use std::os::fd::AsFd;
use std::sync::Arc;

use super::Datapath;
use super::active_plan::ActivePlan;
use super::images::with_images;
use super::loaded_program::{LoadParams, LoadedProgram};
use super::policy_outcomes::policy_outcomes;
use super::staged::Staged;
use crate::error::{Error, Mismatch, Result};
use crate::mss_clamp;
use crate::outcome::{Applied, InterfaceOutcome};
use crate::readback::ReadBack;
use crate::select::{LocalInterface, stand_ins};
use crate::slots::SlotKey;

impl Datapath {
    /// Freezes the tables, reads every element back, and then swaps each interface's program in one
    /// step. After an error, the previous plan stays active on all interfaces.
    ///
    /// Only an attach shows whether an interface takes an XDP program. If that moves filters to or from tc, the plan is applied again.
    pub fn commit(&mut self, staged: Staged) -> Result<Applied> {
        let without_xdp = self.attachments.without_xdp().clone();
        let applied = self.commit_once(staged)?;
        let Some(plan) = self.plan() else { return Ok(applied) };
        let moves_filters = |interface: &LocalInterface| {
            let ifindex = &interface.ifindex;
            let has_changed =
                without_xdp.contains(ifindex) != self.attachments.without_xdp().contains(ifindex);
            has_changed && !stand_ins(plan, interface).is_empty()
        };
        if !self.applied_interfaces().iter().any(moves_filters) {
            return Ok(applied);
        }

        let plan = plan.clone();
        let interfaces = self.applied_interfaces().to_vec();
        match self.stage(&plan, &interfaces).and_then(|staged| self.commit_once(staged)) {
            Ok(moved) => Ok(Applied {
                loaded: applied.loaded + moved.loaded,
                took: applied.took + moved.took,
                ..moved
            }),
            // The plan is active, so the caller must not take it for rejected.
            Err(error) => {
                tracing::error!(%error, "cannot move filters between XDP and tc");
                Ok(applied)
            }
        }
    }

    fn commit_once(&mut self, staged: Staged) -> Result<Applied> {
        self.attachments.set_is_new_plan(self.plan_hash() != Some(staged.hash));
        // Attribute the unmarked packets so far to the running programs, before they are replaced.
        let polled = self.detect_unmarked();
        self.defences().tap().set_slots(&staged.allocations.slots);

        let read_back_span = tracing::info_span!("read-back");
        let read_back = polled.and_then(|_| read_back_span.in_scope(|| self.read_back(&staged)));
        let clamp_needs = mss_clamp::Needs::of(&staged.plan.balancers, &staged.interfaces, self.node.site());
        let swapped = read_back.and_then(|read_back| {
            let outcomes = self.swap(&staged, &clamp_needs)?;
            Ok((read_back, outcomes))
        });

        let result = match swapped {
            Ok((read_back, outcomes)) => tracing::info_span!("retire")
                .in_scope(|| self.finish(staged, &clamp_needs, read_back, outcomes)),
            Err(error) => {
                drop(staged);
                self.clean_up();
                Err(error)
            }
        };
        self.publish_view();
        result
    }

    /// Removes the sets and pins of a rejected plan. Only logs its own errors, so that the caller can return
    /// the original one.
    pub(super) fn clean_up(&mut self) {
        self.sets.discard_offer();
        if let Err(error) = self.allocator.restore_sets(self.sets.active(), &self.pinned) {
            tracing::error!(%error, "an address set of the active plan has changed in the kernel");
        }
        if let Err(error) = self.programs.remove_unused_pins() {
            tracing::warn!(%error, "cannot remove the pins of a rejected plan; they remain until the next plan");
        }
    }

    /// Reads back every staged program and the address sets, and returns the first program's result.
    ///
    /// It freezes the tables first, so they cannot change after the read-back.
    fn read_back(&self, staged: &Staged) -> Result<Option<ReadBack>> {
        let mut first = None;
        let mut read_programs = BTreeSet::new();
        for (selection, loaded) in &staged.selections {
            // Interfaces may share a program.
            let is_new = read_programs.insert(loaded.id());
            if !is_new {
                continue;
            }
            loaded.program.freeze()?;
            loaded.program.ensure_pinned()?;
            let params = loaded.params.as_ref().expect("a staged program has load parameters");
            let read_back =
                params.read_back(&loaded.program, &staged.plan, &self.pinned, &selection.interface.name)?;
            first = first.or(Some(read_back));
        }

        if let Some(set) = self.pinned.set_places().lost(&staged.sets, &staged.allocations.set_places)?
            && let Some((selection, _)) = staged.selections.first()
        {
            let mismatch = Mismatch::OtherSet { set: set.to_owned() };
            return Err(Error::ReadBackMismatch { interface: selection.interface.name.clone(), mismatch });
        }
        Ok(first)
    }

    fn swap(&mut self, staged: &Staged, clamp_needs: &mss_clamp::Needs) -> Result<Vec<InterfaceOutcome>> {
        self.egress.lower_mss(clamp_needs)?;
        let _swapping = tracing::info_span!("swap").entered();
        with_images(&staged.images, staged.hash, || {
            self.attachments.swap_all(&staged.plan, &staged.selections, &self.programs)
        })
    }

    /// Records the plan that the links now run, and retires the previous one.
    fn finish(
        &mut self,
        staged: Staged,
        clamp_needs: &mss_clamp::Needs,
        read_back: Option<ReadBack>,
        mut outcomes: Vec<InterfaceOutcome>,
    ) -> Result<Applied> {
        let took = staged.begun.elapsed();
        self.attachments.renew_mark_headroom(self.pinned.stats.as_fd())?;

        let site = self.node.site();
        let mut policies = policy_outcomes(&staged, &outcomes, &self.attachments, site)?;
        let programs: Vec<Arc<LoadedProgram>> = staged.programs().cloned().collect();
        let facts = programs.iter().filter_map(|loaded| loaded.program.facts().ok());
        let largest_program = facts.max_by_key(|facts| facts.verified_instructions);
        let ns_per_packet = programs.iter().filter_map(|program| program.ns_per_packet()).max();

        let selected_points = staged.selected_points();
        let marking_interfaces = staged.marking_interfaces(&outcomes)?;
        let selections = staged.selections.iter().map(|(selection, _)| selection);
        self.attachments.record_exclusions(&staged.plan, selections.clone())?;
        self.attachments.note_xdp_refusals(selections.zip(&outcomes), &selected_points);

        let active = ActivePlan::new(
            staged.plan,
            staged.hash,
            staged.rejected,
            staged.evidence,
            staged.interfaces,
            site,
        );
        let active = self.active.insert(active);
        let params = programs.iter().filter_map(|program| program.params.as_ref());
        self.allocator.commit(staged.allocations, params.map(LoadParams::identity).collect());
        self.sets.commit(staged.sets);

        self.attachments.retire_links(&selected_points, active.interfaces(), &mut outcomes)?;
        self.attachments.retain_marks(&marking_interfaces)?;
        // The recorder must run first, so it attaches last.
        self.egress.attach_clamp(clamp_needs, active, &self.attachments, &mut policies);
        self.egress.attach_recorders(active, site, self.allocator.state().limit_seed, &self.attachments)?;
        self.pinned.open_new()?;

        // A gap that has appeared since staging shows as drift, which makes the agent apply the plan again.
        let evidence = self.egress.evidence(active.plan(), active.interfaces(), &self.attachments);
        evidence.warn(active.plan(), &mut policies);
        self.defences.add_warnings(&mut policies);

        self.commit_programs(programs)?;
        self.free_allocations(&staged.slot_owners, &staged.region_owners)?;
        self.with_bans(|bans| bans.follow_plan())?;
        self.node.narrow_peers(self.plan(), &self.pinned)?;
        self.programs.remove_unused_pins()?;

        Ok(Applied {
            read_back,
            interfaces: outcomes,
            policies,
            sets: self.sets().iter().map(|(name, set)| (name.clone(), set.outcome())).collect(),
            program: largest_program,
            ns_per_packet,
            loaded: staged.loaded,
            took,
        })
    }

    fn commit_programs(&mut self, programs: Vec<Arc<LoadedProgram>>) -> Result<()> {
        let running = self.attachments.running_programs()?;
        let plan_hash = self.plan_hash();
        let is_reusable = |program: &LoadedProgram| {
            program.plan_hash() == plan_hash && self.observers.matches_capture(program)
        };
        self.programs.commit(programs, &running, is_reusable)?;
        self.update_capture_coverage();
        Ok(())
    }

    /// Frees the counter slots, rate limit regions and set places that no program uses any more.
    fn free_allocations(
        &mut self,
        slot_owners: &BTreeSet<SlotKey>,
        region_owners: &BTreeSet<SlotKey>,
    ) -> Result<()> {
        let plan_hash = self.plan_hash();
        let outdated = self.programs.all().iter().filter(|program| program.plan_hash() != plan_hash);
        let in_use = self.allocator.used_by(outdated.map(Arc::as_ref));
        // The samples in the ring belong to the present owners of the slots.
        self.defences().tap().gather()?;
        self.allocator.free_unused(slot_owners, region_owners, self.sets.active(), &in_use, &self.pinned)
    }
}
