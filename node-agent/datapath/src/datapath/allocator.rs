//! Allocates the counter slots, rate limit regions and set places of plans, and prepares and frees them in the kernel.

use std::collections::BTreeSet;
use std::path::Path;

use sluice_abi::{LIMIT_REGIONS, MAX_SLOTS, SET_PLACES, SharedMap};
use sluice_plan::NodePlan;

use super::loaded_program::{LoadParams, LoadedProgram};
use crate::counter_names::CounterNames;
use crate::error::{Context, Error, Result};
use crate::filled_slots::FilledSlots;
use crate::pinned_maps::PinnedMaps;
use crate::sets::{self, KernelSets};
use crate::slots::{SlotKey, SlotTable};
use crate::state::{ProgramIdentity, State};

pub struct Allocator {
    state: State,
    /// The state at startup, which covers every slot that an earlier process's programs may use.
    inherited: State,
    /// The regions that may have a table of buckets.
    filled_regions: FilledSlots,
    /// The places that may hold an address set.
    filled_places: FilledSlots,
}

/// The maps of maps that an earlier process has pinned. Only those can have contents at startup.
pub struct InheritedMaps {
    has_sets: bool,
    has_limit_tables: bool,
}

/// The node's counter slots, rate limit regions and set places, each with its owner.
pub struct Allocations {
    pub slots: SlotTable,
    pub regions: SlotTable,
    pub set_places: SlotTable,
}

/// The numbers that the programs of earlier plans still use.
#[derive(Default)]
pub struct InUse {
    slots: BTreeSet<u32>,
    regions: BTreeSet<u32>,
    set_places: BTreeSet<u32>,
}

impl InheritedMaps {
    /// Call it before [`PinnedMaps::open`], which creates the missing maps.
    pub fn find(root: &Path) -> InheritedMaps {
        let is_pinned = |map: SharedMap| root.join(map.pin()).exists();
        InheritedMaps {
            has_sets: [SharedMap::Sets, SharedMap::SetFronts, SharedMap::SetLargeFronts]
                .into_iter()
                .any(is_pinned),
            has_limit_tables: is_pinned(SharedMap::LimitTables),
        }
    }
}

impl Allocator {
    pub fn open(state: State, inherited_maps: InheritedMaps, pinned: &PinnedMaps) -> Result<Allocator> {
        let mut state = state.seeded();
        if inherited_maps.has_sets {
            pinned.set_places().claim(&mut state.set_places)?;
        }
        let region_count = if inherited_maps.has_limit_tables { LIMIT_REGIONS } else { 0 };
        Ok(Allocator {
            filled_regions: FilledSlots::new(0..region_count),
            filled_places: FilledSlots::new(state.set_places.taken()),
            inherited: state.clone(),
            state,
        })
    }

    pub fn state(&self) -> &State {
        &self.state
    }

    /// Returns the present allocations, or `None` if they lack one of these owners.
    pub fn existing(&self, names: &CounterNames) -> Option<Allocations> {
        let State { slots, regions, set_places, .. } = &self.state;
        let is_complete = names.all().iter().all(|key| slots.get(key).is_some())
            && names.limits.iter().all(|key| regions.get(key).is_some())
            && names.sets.iter().all(|key| set_places.get(key).is_some());
        if !is_complete {
            return None;
        }
        Some(Allocations { slots: slots.clone(), regions: regions.clone(), set_places: set_places.clone() })
    }

    /// Returns the counter slots with those of a new plan added. The new slots begin at zero.
    pub fn allocate_slots(&self, owners: &BTreeSet<SlotKey>, pinned: &PinnedMaps) -> Result<SlotTable> {
        let mut slots = self.state.slots.clone();
        let new_slots =
            slots.allocate(owners, MAX_SLOTS).map_err(|wanted| Error::CounterSlotsExhausted { wanted })?;
        pinned.counters.zero(&new_slots)?;
        Ok(slots)
    }

    /// Allocates buckets for each rate limit. An existing rule keeps its buckets.
    pub fn allocate_regions(
        &mut self,
        plan: &NodePlan,
        names: &CounterNames,
        pinned: &PinnedMaps,
    ) -> Result<SlotTable> {
        let mut regions = self.state.regions.clone();
        let new_regions = regions
            .allocate(&names.limiting(), LIMIT_REGIONS)
            .map_err(|wanted| Error::LimitRegionsExhausted { wanted })?;
        let limit_regions: Vec<u32> = names.limits.iter().filter_map(|key| regions.get(key)).collect();
        self.filled_regions.add(regions.taken());

        let buckets = pinned.buckets();
        let prepared = buckets.reset(&new_regions).and_then(|()| buckets.add_tables(plan, &limit_regions));
        prepared.context(|| "preparing the buckets of rate limits".into())?;
        Ok(regions)
    }

    /// Installs the sets at once. A running program sees either the old or the new contents of each.
    pub fn place_sets(
        &mut self,
        sets: &KernelSets,
        names: &CounterNames,
        pinned: &PinnedMaps,
    ) -> Result<SlotTable> {
        let mut places = self.state.set_places.clone();
        let owners = names.sets.iter().cloned().collect();
        places.allocate(&owners, SET_PLACES).map_err(|wanted| Error::SetPlacesExhausted { wanted })?;
        self.filled_places.add(places.taken());
        tracing::info_span!("place-sets").in_scope(|| pinned.set_places().put(sets, &places))?;
        Ok(places)
    }

    /// Undoes [`Allocator::place_sets`] after a plan was rejected.
    pub fn restore_sets(&mut self, active_sets: &KernelSets, pinned: &PinnedMaps) -> Result<()> {
        pinned.set_places().put(active_sets, &self.state.set_places)?;
        self.clear_unowned_places(pinned)
    }

    /// Records the allocations and the programs of a plan that has become active.
    pub fn commit(&mut self, allocations: Allocations, programs: BTreeSet<ProgramIdentity>) {
        self.state.programs = programs.into_iter().collect();
        self.state.slots = allocations.slots;
        self.state.regions = allocations.regions;
        self.state.set_places = allocations.set_places;
    }

    pub fn used_by<'a>(&self, programs: impl Iterator<Item = &'a LoadedProgram>) -> InUse {
        let mut in_use = InUse::default();
        for program in programs {
            let Some(LoadParams { spec, .. }) = &program.params else {
                // An unverified program of an earlier process may use any of that process's allocations.
                in_use.slots.extend(self.inherited.slots.taken());
                in_use.regions.extend(self.inherited.regions.taken());
                in_use.set_places.extend(self.inherited.set_places.taken());
                continue;
            };
            in_use.slots.extend(spec.entry_slots.iter().chain(&spec.standby_slots));
            if let Some(image) = program.image() {
                in_use.slots.extend(image.slots.all());
            }
            in_use.regions.extend(&spec.limit_regions);
            in_use.set_places.extend(&spec.set_places);
        }
        in_use
    }

    /// Frees the allocations that belong neither to the active plan's owners and sets nor to `in_use`.
    pub fn free_unused(
        &mut self,
        slot_owners: &BTreeSet<SlotKey>,
        region_owners: &BTreeSet<SlotKey>,
        active_sets: &KernelSets,
        in_use: &InUse,
        pinned: &PinnedMaps,
    ) -> Result<()> {
        let freed_slots = self.state.slots.retain(slot_owners, &in_use.slots);
        pinned.counters.zero(&freed_slots)?;

        self.state.regions.retain(region_owners, &in_use.regions);
        let buckets = pinned.buckets();
        self.filled_regions
            .clear_unowned(self.state.regions.taken(), |region| buckets.free_table(region))
            .context(|| "freeing the buckets of rate limits".into())?;

        let place_owners = active_sets.keys().map(|name| sets::key(name)).collect();
        self.state.set_places.retain(&place_owners, &in_use.set_places);
        self.clear_unowned_places(pinned)
    }

    fn clear_unowned_places(&mut self, pinned: &PinnedMaps) -> Result<()> {
        self.filled_places
            .clear_unowned(self.state.set_places.taken(), |place| pinned.set_places().clear(place))
    }
}
