//! Commits a staged plan: freezes its maps, reads them back, swaps the programs, and rolls back if a step fails.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::net::IpAddr;
use std::os::fd::AsFd;
use std::sync::Arc;

use sluice_abi::NextHop;
use sluice_plan::Hook;

use super::loaded_program::{LoadParams, LoadedProgram};
use super::{Current, Datapath, Staged, running_xdp};
use crate::error::Mismatch;
use crate::error::{Context, Error, Problem, Result};
use crate::link::Link;
use crate::mark_headroom::MarkHeadroom;
use crate::marks::{filter_marks, selection_marks};
use crate::mss_clamp;
use crate::outcome::{Applied, InterfaceOutcome, PolicyOutcome};
use crate::readback::ReadBack;
use crate::select::{AttachPoint, Conflict, Selection, filters_needing_incoming_flows, missing};
use crate::slots::SlotKey;
use crate::{interface_warnings, program, redirect_targets, root, sets};

impl Datapath {
    /// Freezes the tables, reads every element back, and then swaps each interface's program in one
    /// step. After an error, the previous plan stays active on all interfaces.
    pub fn commit(&mut self, staged: Staged) -> Result<Applied> {
        self.resets.is_new_plan = self.plan_hash() != Some(staged.hash);
        // Attribute the unmarked packets so far to the running programs, before they are replaced.
        let looked = self.find_unmarked();
        self.defences.tap().set_slots(&staged.slots);
        let read_back = tracing::info_span!("read-back");
        let read_back = looked.and_then(|_| read_back.in_scope(|| self.read_back(&staged)));
        let needs = mss_clamp::Needs::of(&staged.plan.balancers, &staged.interfaces, &self.node_maps.site);
        let result = read_back.and_then(|read_back| {
            self.clamp.lower(&needs)?;
            let outcomes = tracing::info_span!("swap")
                .in_scope(|| self.with_staged_images(&staged, |this| this.swap_all(&staged)))?;
            Ok((read_back, outcomes))
        });
        let result = match result {
            Ok((read_back, outcomes)) => {
                tracing::info_span!("retire").in_scope(|| self.finish(staged, &needs, read_back, outcomes))
            }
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
        self.offered.clear();
        let (places, owned) = (self.pinned.set_places(), &self.state.set_places);
        let clear_others = |()| self.filled_places.clear_unowned(owned.taken(), |place| places.clear(place));
        if let Err(error) = places.put(&self.sets, owned).and_then(clear_others) {
            tracing::error!(%error, "an address set of the active plan has changed in the kernel");
        }
        if let Err(error) = self.remove_unused_pins() {
            tracing::warn!(%error, "cannot remove the pins of a rejected plan; they remain until the next plan");
        }
    }

    /// Freezes the tables first, so they cannot change after the read-back.
    fn read_back(&mut self, staged: &Staged) -> Result<Option<ReadBack>> {
        let mut read = None;
        let mut done = BTreeSet::new();
        for (selection, member) in &staged.selections {
            if !done.insert(member.program.id()) {
                continue;
            }
            member.program.freeze()?;
            member.program.ensure_pinned()?;
            let params = member.params.as_ref().expect("a staged program has load parameters");
            let found =
                params.read_back(&member.program, &staged.plan, &self.pinned, &selection.interface.name)?;
            read = read.or(Some(found));
        }
        if let Some(set) = self.pinned.set_places().lost(&staged.sets, &staged.set_places)?
            && let Some((selection, _)) = staged.selections.first()
        {
            let (interface, set) = (selection.interface.name.clone(), set.to_owned());
            return Err(Error::ReadBackMismatch { interface, mismatch: Mismatch::OtherSet { set } });
        }
        Ok(read)
    }

    fn finish(
        &mut self,
        staged: Staged,
        needs: &mss_clamp::Needs,
        read_back: Option<ReadBack>,
        mut outcomes: Vec<InterfaceOutcome>,
    ) -> Result<Applied> {
        let took = staged.begun.elapsed();
        self.pinned.migrate()?;
        self.mark_headroom.renew(self.pinned.stats.as_fd(), running_xdp(&self.links))?;
        let mut policies = policies(&staged, &outcomes, &self.mark_headroom, &self.node_maps.site.next_hops)?;
        interface_warnings::add(&staged.plan, &staged.interfaces, &mut policies);
        let members: Vec<_> = staged.selections.iter().map(|(_, member)| member.clone()).collect();
        let facts = members.iter().filter_map(|member| member.program.facts().ok());
        let program = facts.max_by_key(|facts| facts.verified_instructions);
        let ns_per_packet = members.iter().filter_map(|member| member.ns_per_packet()).max();
        let keep = staged.keep();
        let marking = staged.marking(&outcomes)?;
        self.excluded.replace(&staged.plan, staged.selections.iter().map(|(selection, _)| selection))?;
        self.router_links = crate::select::router_links(&staged.plan, &self.node_maps.site);
        self.current = Some(Current {
            plan: staged.plan,
            hash: staged.hash,
            rejected: staged.rejected,
            evidence: staged.evidence,
        });
        self.interfaces = staged.interfaces;
        self.egress = self.node_maps.site.next_hops.values().map(|hop| hop.ifindex).collect();
        let params = members.iter().filter_map(|member: &Arc<LoadedProgram>| member.params.as_ref());
        // Interfaces may share a program.
        let programs: BTreeSet<_> = params.map(LoadParams::identity).collect();
        self.state.programs = programs.into_iter().collect();
        self.state.slots = staged.slots;
        self.state.regions = staged.regions;
        self.state.set_places = staged.set_places;
        self.sets = staged.sets;
        self.altered.clear();
        self.offered.clear();
        self.retire_links(&keep, &mut outcomes)?;
        self.marks.retain(&marking)?;
        // The recorder must run first, so it attaches last.
        self.attach_clamp(needs, &mut policies);
        self.attach_recorders()?;
        // A gap that has appeared since staging shows as drift, which makes the agent apply the plan again.
        if let Some(Current { plan, .. }) = &self.current {
            self.evidence(plan, &self.interfaces).warn(plan, &mut policies);
        }
        self.warn_if_paused(&mut policies);
        self.warn_of_defences(&mut policies);
        self.keep_running(members)?;
        self.update_capture_coverage();
        self.free_slots(&staged.owners, &staged.limiting)?;
        self.with_bans(|bans| bans.follow_plan())?;
        self.narrow_peers()?;
        self.remove_unused_pins()?;
        let sets = self.sets.iter().map(|(name, set)| (name.clone(), set.outcome())).collect();
        let (interfaces, loaded) = (outcomes, staged.loaded);
        Ok(Applied { read_back, interfaces, policies, sets, program, ns_per_packet, loaded, took })
    }

    /// Keeps the programs of the active plan, and older ones that still run on an interface that rejected the new one.
    /// A program of the active plan is kept even without an interface, so that a recreated interface is filtered at once.
    fn keep_running(&mut self, current: Vec<Arc<LoadedProgram>>) -> Result<()> {
        let (running, hash) = (self.running()?, self.plan_hash());
        let mut kept = current;
        for member in std::mem::take(&mut self.programs) {
            let known = kept.iter().any(|other| other.program.id() == member.program.id());
            // A copy that was loaded to move a tc link supersedes the original.
            let superseded = kept
                .iter()
                .any(|other| other.params == member.params || member.differs_only_in_sampling(other));
            let waits = member.plan_hash() == hash && !superseded && self.matches_capture(&member);
            if (running.contains(&member.program.id()) || waits) && !known {
                kept.push(member);
            }
        }
        kept.sort_by_key(|member| member.program.id());
        kept.dedup_by_key(|member| member.program.id());
        self.programs = kept;
        self.programs.iter().try_for_each(|member| member.program.ensure_pinned())
    }

    /// Frees the counter slots, rate limit regions and set indexes that no program uses any more.
    fn free_slots(&mut self, owners: &BTreeSet<SlotKey>, limiting: &BTreeSet<SlotKey>) -> Result<()> {
        let hash = self.plan_hash();
        let outdated = self.programs.iter().filter(|member| member.plan_hash() != hash);
        let [mut slots, mut regions, mut places]: [BTreeSet<u32>; 3] = Default::default();
        for member in outdated {
            if let Some(LoadParams { spec, .. }) = &member.params {
                slots.extend(spec.entry_slots.iter().chain(&spec.standby_slots));
                slots.extend(
                    member
                        .serving()
                        .and_then(|serving| serving.image)
                        .iter()
                        .flat_map(|image| image.slots.all()),
                );
                regions.extend(&spec.limit_regions);
                places.extend(&spec.set_places);
            } else {
                // An unverified program of an earlier process may use any of that process's allocations.
                slots.extend(self.inherited.slots.taken());
                regions.extend(self.inherited.regions.taken());
                places.extend(self.inherited.set_places.taken());
            }
        }

        self.defences.tap().gather()?;
        self.pinned.counters.zero(&self.state.slots.retain(owners, &slots))?;
        self.state.regions.retain(limiting, &regions);
        let buckets = self.pinned.buckets();
        let kept = self
            .filled_regions
            .clear_unowned(self.state.regions.taken(), |region| buckets.free_table(region));
        kept.context(|| "freeing the buckets of rate limits".into())?;
        let sets = self.sets.keys().map(|name| sets::key(name)).collect();
        self.state.set_places.retain(&sets, &places);
        self.filled_places
            .clear_unowned(self.state.set_places.taken(), |place| self.pinned.set_places().clear(place))
    }

    pub(super) fn narrow_peers(&self) -> Result<()> {
        self.node_maps.write_peers(&self.pinned.peers, self.active_endpoints())
    }

    fn remove_unused_pins(&self) -> Result<()> {
        let used: BTreeSet<_> = self.programs.iter().map(|member| member.program.dir()).collect();
        let dir = self.root.join("programs");
        for entry in fs::read_dir(&dir).context(|| format!("listing {}", dir.display()))? {
            let path = entry.context(|| format!("listing {}", dir.display()))?.path();
            if !used.contains(path.as_path()) && !root::link_pin(&path).is_some_and(|link| link.exists()) {
                program::remove_dir(&path)?;
            }
        }
        Ok(())
    }

    fn running(&self) -> Result<BTreeSet<u32>> {
        self.links.values().map(Link::program_id).collect()
    }
}

impl Staged {
    /// Returns the attach points that any policy selects, even if the policy cannot be applied there.
    fn keep(&self) -> BTreeSet<AttachPoint> {
        let selected = self.selections.iter().map(|(selection, _)| selection.place());
        selected.chain(self.conflicts.iter().map(Conflict::place)).collect()
    }
}

impl Staged {
    /// Returns the interfaces with Mark rules, and those that keep a previous program, which may have such
    /// rules.
    fn marking(&self, outcomes: &[InterfaceOutcome]) -> Result<BTreeSet<u32>> {
        let mut marking: BTreeSet<u32> =
            self.conflicts.iter().map(|conflict| conflict.interface.ifindex).collect();
        for ((selection, _), outcome) in self.selections.iter().zip(outcomes) {
            let has_marks = selection.variant.hook == Hook::Xdp;
            if has_marks && outcome.problem.is_some() || selection_marks(&self.plan, selection)? {
                marking.insert(selection.interface.ifindex);
            }
        }
        Ok(marking)
    }
}

fn policies(
    staged: &Staged,
    outcomes: &[InterfaceOutcome],
    unmarked: &MarkHeadroom,
    next_hops: &BTreeMap<IpAddr, NextHop>,
) -> Result<Vec<PolicyOutcome>> {
    let Staged { plan, interfaces, selections, conflicts, .. } = staged;
    let refused: Vec<_> = conflicts
        .iter()
        .map(|conflict| InterfaceOutcome {
            name: conflict.interface.name.clone(),
            ifindex: conflict.interface.ifindex,
            attachment: None,
            problem: Some(Problem::from(&conflict.error())),
        })
        .collect();
    let met = |selected: &dyn Fn(&Selection) -> bool, hook: Hook, wanted: &sluice_plan::Interfaces| {
        let with_outcome = selections.iter().zip(outcomes);
        let mut met: Vec<_> = with_outcome
            .filter(|((selection, _), _)| selected(selection))
            .map(|(_, outcome)| outcome)
            .collect();
        let hit = conflicts.iter().zip(&refused).filter(|(conflict, _)| conflict.concerns(hook, wanted));
        met.extend(hit.map(|(_, refused)| refused));
        met
    };
    let needing_incoming_flows = filters_needing_incoming_flows(plan);
    let recording =
        selections.iter().zip(outcomes).filter(|((selection, _), _)| selection.variant.records_incoming);
    let recording_problems: Vec<Problem> =
        recording.filter_map(|(_, outcome)| outcome.problem.clone()).collect();
    let filters = plan.filters.parts.iter().enumerate().map(|(position, part)| {
        let met = met(&|selection| selection.runs_completely(position), part.hook, &part.interfaces);
        let outcome = PolicyOutcome::new(&part.policy, &missing(&part.interfaces, interfaces), &met);
        let excluded = selections.iter().flat_map(|(selection, _)| &selection.excluded);
        let own = excluded.filter(|exclusion| exclusion.filter == position);
        let mut outcome = outcome.with_exclusions(own.map(|exclusion| &exclusion.problem));
        if needing_incoming_flows.contains(&position) {
            outcome.problems.extend(recording_problems.iter().cloned());
        }
        let without = met.iter().filter(|outcome| unmarked.lacks_headroom(outcome.ifindex));
        Ok(if filter_marks(plan, part)? { outcome.without_marks(without.copied()) } else { outcome })
    });
    let balancers = plan.balancers.parts.iter().enumerate().map(|(position, part)| {
        let met = met(
            &|selection| selection.balancers.binary_search(&position).is_ok(),
            Hook::Xdp,
            &part.interfaces,
        );
        let missing = if part.balances { missing(&part.interfaces, interfaces) } else { Vec::new() };
        let closed = redirect_targets::egress_errors(part, &met, outcomes, interfaces, next_hops);
        Ok(PolicyOutcome::new(&part.policy, &missing, &met)
            .with_problems(&closed)
            .with_merging(part, interfaces))
    });
    filters.chain(balancers).collect()
}
