//! Stages a plan by loading it alongside the active one.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Instant;

use sluice_abi::{LIMIT_REGIONS, MAX_SLOTS, SET_PLACES};
use sluice_plan::{ControlEndpoint, Hash, NodePlan};

use super::Datapath;
use super::flow_evidence::Evidence;
use super::loaded_program::{LoadParams, LoadedProgram, code_hash};
use crate::balancer::KernelImage;
use crate::counter_names::CounterNames;
use crate::counters::MANY_CPUS;
use crate::error::{Context, Error, Result};
use crate::link::Link;
use crate::load::{ImageNeeds, LoadSpec, Loaded};
use crate::pinned_maps::load_replacing_pins;
use crate::program::Program;
use crate::select::{Conflict, Exclusion, LocalInterface, Selection, Variant, select};
use crate::sets::{self, KernelSets};
use crate::slots::{SlotKey, SlotTable};
use crate::{self_test, validate};

/// For each variant that could not be loaded, the filter to leave out. Cached because a rejected load can take seconds.
pub(super) type RejectedFilters = BTreeMap<Variant, Exclusion>;

/// A plan whose programs are loaded, pinned and self-tested, but not attached. If it is never committed, the
/// next commit removes its pins.
pub struct Staged {
    pub(super) plan: NodePlan,
    pub(super) hash: Hash,
    code: Hash,
    /// Each program once, with the balancer image that it gets.
    pub(super) images: Vec<(Arc<LoadedProgram>, Option<Arc<KernelImage>>)>,
    pub(super) interfaces: Vec<LocalInterface>,
    /// Each selected interface with its program.
    pub(super) selections: Vec<(Selection, Arc<LoadedProgram>)>,
    pub(super) conflicts: Vec<Conflict>,
    pub(super) rejected: RejectedFilters,
    pub(super) evidence: Evidence,
    pub(super) slots: SlotTable,
    /// Owners of slots under this plan.
    pub(super) owners: BTreeSet<SlotKey>,
    pub(super) regions: SlotTable,
    /// Owners of regions under this plan.
    pub(super) limiting: BTreeSet<SlotKey>,
    pub(super) sets: KernelSets,
    pub(super) set_places: SlotTable,
    pub(super) loaded: usize,
    pub(super) begun: Instant,
}

/// The node's allocations of counter slots, rate limit regions and set indexes.
pub(super) struct Allocations<'a> {
    pub slots: &'a SlotTable,
    pub regions: &'a SlotTable,
    pub set_places: &'a SlotTable,
}

impl Staged {
    pub(super) fn allocations(&self) -> Allocations<'_> {
        Allocations { slots: &self.slots, regions: &self.regions, set_places: &self.set_places }
    }

    /// Returns the directories in which the staged programs and their tables are pinned.
    pub fn pins(&self) -> Vec<&std::path::Path> {
        self.selections.iter().map(|(_, member)| member.program.dir()).collect()
    }
}

impl Datapath {
    /// Loads and self-tests one program for each combination of policies that an interface needs, reusing
    /// loaded programs where possible. The active plan keeps running.
    pub fn stage(&mut self, plan: &NodePlan, interfaces: &[LocalInterface]) -> Result<Staged> {
        self.try_stage(plan, interfaces).inspect_err(|_| self.clean_up())
    }

    fn try_stage(&mut self, plan: &NodePlan, interfaces: &[LocalInterface]) -> Result<Staged> {
        self.keep_shared()?;
        let begun = Instant::now();
        validate::check(plan)?;
        let hash = plan.hash();
        let names = CounterNames::of(plan)?;
        let owners = names.all();
        let mut slots = self.state.slots.clone();
        let given = slots.allocate(&owners, MAX_SLOTS);
        let given = given.map_err(|wanted| Error::CounterSlotsExhausted { wanted })?;
        self.pinned.counters.zero(&given)?;
        let limiting = names.limiting();
        let regions = self.place_limits(plan, &names)?;
        let (sets, set_places) = self.place_sets(plan, &names)?;
        self.widen_peers(plan)?;

        let same_filters = self.current.as_ref().filter(|current| current.plan.filters == plan.filters);
        let mut staged = Staged {
            plan: plan.clone(),
            hash,
            code: code_hash(plan),
            images: Vec::new(),
            interfaces: interfaces.to_vec(),
            selections: Vec::new(),
            conflicts: Vec::new(),
            evidence: self.evidence(plan, interfaces),
            rejected: same_filters.map(|current| current.rejected.clone()).unwrap_or_default(),
            slots,
            owners,
            regions,
            limiting,
            sets,
            set_places,
            loaded: 0,
            begun,
        };
        for selected in select(plan, interfaces, &self.node_maps.site) {
            match selected {
                Ok(mut selection) => {
                    self.exclude_paused(plan, &mut selection);
                    staged.evidence.adapt(plan, &mut selection);
                    self.handle_stripped_tags(plan, &mut selection);
                    let member = self.accepted_program(&mut staged, &names, &mut selection)?;
                    staged.selections.push((selection, member));
                }
                Err(conflict) => staged.conflicts.push(*conflict),
            }
        }
        self.stage_images(&mut staged, &names)?;
        Ok(staged)
    }

    /// Allocates buckets for each rate limit. An existing rule keeps its buckets.
    fn place_limits(&mut self, plan: &NodePlan, names: &CounterNames) -> Result<SlotTable> {
        let (mut regions, buckets) = (self.state.regions.clone(), self.pinned.buckets());
        let given = regions.allocate(&names.limiting(), LIMIT_REGIONS);
        let given = given.map_err(|wanted| Error::LimitRegionsExhausted { wanted })?;
        let of_limits: Vec<u32> = names.limits.iter().filter_map(|key| regions.get(key)).collect();
        self.filled_regions.add(regions.taken());
        let prepared = buckets.reset(&given).and_then(|()| buckets.add_tables(plan, &of_limits));
        prepared.context(|| "preparing the buckets of rate limits".into())?;
        Ok(regions)
    }

    /// Installs the sets at once. A running program sees either the old or the new contents of each.
    fn place_sets(&mut self, plan: &NodePlan, names: &CounterNames) -> Result<(KernelSets, SlotTable)> {
        let mut known = self.sets.clone();
        known.extend(self.offered.clone());
        let sets = sets::of_plan(plan, &known)?;
        let mut places = self.state.set_places.clone();
        let given = places.allocate(&names.sets.iter().cloned().collect(), SET_PLACES);
        given.map_err(|wanted| Error::SetPlacesExhausted { wanted })?;
        self.filled_places.add(places.taken());
        tracing::info_span!("place-sets").in_scope(|| self.pinned.set_places().put(&sets, &places))?;
        Ok((sets, places))
    }

    pub(super) fn load_program(
        &mut self,
        staged: &mut Staged,
        names: &CounterNames,
        selection: &Selection,
    ) -> Result<Arc<LoadedProgram>> {
        // A node may have hundreds of interfaces, and most of them share a program.
        let alike = staged.selections.iter().find(|(other, _)| other.variant == selection.variant);
        if let Some((_, member)) = alike {
            return Ok(member.clone());
        }
        let spec = self.spec(&staged.plan, names, &staged.allocations(), &selection.variant);
        let interface = &selection.interface.name;
        let observing = self.sampling_program(staged, &spec, interface);
        match observing.or_else(|| self.capturing_program(staged, &spec, interface)) {
            Some(member) => Ok(member),
            None => self.find_or_load(staged, spec, interface),
        }
    }

    pub(super) fn find_or_load(
        &mut self,
        staged: &mut Staged,
        spec: LoadSpec,
        interface: &str,
    ) -> Result<Arc<LoadedProgram>> {
        // A displaced link is moved to the front by attaching a second copy of its program.
        let usable =
            |member: &&Arc<LoadedProgram>| member.fits(staged.code, &spec) && !self.runs_displaced(member);
        if let Some(member) = self.programs.iter().find(usable) {
            return Ok(member.clone());
        }
        let member = self.load(staged, spec, interface)?;
        staged.loaded += 1;
        Ok(Arc::new(member))
    }

    /// Loads a program without pinning it, and checks its size.
    pub(super) fn load_within_bounds(
        &mut self,
        plan: &NodePlan,
        spec: &LoadSpec,
        interface: &str,
    ) -> Result<Loaded> {
        let loaded = load_replacing_pins(plan, spec);
        // The loader may have pinned more maps, even if the kernel then rejected the program.
        self.pinned.open_new()?;
        let loaded = loaded?;
        self.program_bounds.check(&loaded.facts()?, interface)?;
        Ok(loaded)
    }

    fn runs_displaced(&self, member: &LoadedProgram) -> bool {
        let runs = |link: &&Link| link.program_id().is_ok_and(|id| id == member.program.id());
        self.links.values().filter(runs).any(|link| self.is_displaced(link))
    }

    fn load(&mut self, staged: &Staged, spec: LoadSpec, interface: &str) -> Result<LoadedProgram> {
        let Staged { plan, code, sets, .. } = staged;
        let loading = tracing::info_span!("load", interface).entered();
        let loaded = self.load_within_bounds(plan, &spec, interface)?;
        let dir = self.root.join("programs").join(self.next_dir.to_string());
        self.next_dir += 1;
        let program = Program::pin(&loaded, &dir)?;
        let params = LoadParams {
            code: *code,
            spec,
            config: *loaded.config(),
            fingerprint: loaded.fingerprint(),
            tag: program.tag(),
        };
        drop(loading);
        let _testing = tracing::info_span!("self-test", interface).entered();
        let copy = match params.spec.testable_copy() {
            Some(spec) => Some(self.load_within_bounds(plan, &spec, interface)?),
            None => None,
        };
        self_test::run(copy.as_ref().unwrap_or(&loaded), plan, &params.spec.entry_slots, sets, interface)?;
        Ok(LoadedProgram::new(program, Some(params)))
    }

    pub(super) fn spec(
        &self,
        plan: &NodePlan,
        names: &CounterNames,
        allocations: &Allocations<'_>,
        variant: &Variant,
    ) -> LoadSpec {
        // Every lookup succeeds, because the slots were allocated from these names.
        let of = |table: &SlotTable, keys: &[SlotKey]| keys.iter().filter_map(|key| table.get(key)).collect();
        LoadSpec {
            hook: variant.hook,
            mask: variant.entries,
            balancers: variant.balancers,
            entry_slots: of(allocations.slots, &names.entries),
            standby_slots: of(allocations.slots, &names.standby),
            image: variant.has_image.then(|| {
                let slots = names.balancer_slots(allocations.slots);
                ImageNeeds::of(&self.image_bytes(plan, &variant.balancers, &slots), &slots)
            }),
            limit_regions: of(allocations.regions, &names.limits),
            set_places: of(allocations.set_places, &names.sets),
            limit_seed: self.state.limit_seed,
            bound_to: variant.bound_to,
            has_many_cpus: self.possible_cpus > MANY_CPUS,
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

    /// Allows the control peers of both the active and the new plan, so that no control connection breaks
    /// during the swap.
    pub(super) fn widen_peers(&self, plan: &NodePlan) -> Result<()> {
        let endpoints = [self.active_endpoints(), &plan.failsafe.control_endpoints[..]].concat();
        self.node_maps.write_peers(&self.pinned.peers, &endpoints)
    }

    /// Returns the active plan's control endpoints, or those of the earlier process before the first plan.
    pub(super) fn active_endpoints(&self) -> &[ControlEndpoint] {
        match &self.current {
            Some(current) => &current.plan.failsafe.control_endpoints,
            None => &self.inherited_peers,
        }
    }
}
