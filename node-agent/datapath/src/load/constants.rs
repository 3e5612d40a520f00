//! Computes the constants that specialise the program for one plan on one interface.

use std::time::Duration;

use nix::time::{ClockId, clock_getres};
use sluice_abi::{
    Config, Dimension, ESTABLISHED_ENTRY, Entry, EntryAction, Feature, MAX_BITS, MAX_SETS, MAX_SLOTS,
    MAX_STRAIGHT, Row, SharedMap, Straight, TREES, WORDS, dimension, entry_flags, family, features, tests,
};
use sluice_plan::{FilterPart, FilterTables, Hash, Hook, NodePlan};

use super::balancer_image::ImageNeeds;
use super::direct_tables::{DirectTable, addressed};
use super::elements::{Counts, array, element, entries};
use super::match_programs::applies;
use super::pins::COUNTER_CAPACITIES;
use super::spec::LoadSpec;
use super::tables::{ENTRY, LIMITS};
use super::{ban_rules, failsafe};
use crate::balancer::capacity_for;
use crate::error::LoadError;

/// Look-ups that a program omits if no entry of its interface needs them.
pub const OPTIONAL_FEATURES: u64 = features::DETAILS & !features::PAYLOADS;

/// Like [`config`], for callers that do not need the tables.
pub fn config_of(plan: &NodePlan, spec: &LoadSpec) -> Result<Config, LoadError> {
    config(plan, spec, &addressed(plan, spec)?)
}

pub fn config(plan: &NodePlan, spec: &LoadSpec, addressed: &[DirectTable]) -> Result<Config, LoadError> {
    let tables = &plan.filters.tables;
    let count = Counts::of(plan);
    same_length(ENTRY, count.entries, spec.entry_slots.len())?;
    same_length(LIMITS, count.limits, spec.limit_regions.len())?;
    same_length(SharedMap::Sets.name(), count.sets, spec.set_places.len())?;
    let straight = straight(plan, spec)?;
    let mut config = Config {
        features: plan_features(tables, spec, count.bits, &straight),
        node_features: node_features(plan, spec),
        words: words(plan, &count)?,
        mask: spec.mask,
        image_mask: image(spec).map_or(0, |needs| capacity_for(needs.bytes) - 1),
        slots: slots(spec),
        has_counter_shards: (spec.has_many_cpus && spec.pins.is_some() && slots(spec) == MAX_SLOTS).into(),
        straight,
        ..node_config(spec.limit_seed)
    };
    // Only the classifier for entries that continue can spare a packet. Every mitigation has such an entry.
    if config.has(Feature::FlowTable) && config.has(Feature::Continuing) {
        let mitigations = plan.filters.parts.iter().take_while(|part| part.spares_flows);
        config.sparing_entries = mitigations.last().map_or(0, |part| part.end.into());
    }
    if !tables.dimensions.is_empty() {
        let dimensions: Vec<Dimension> = array("dimensions", &tables.dimensions)?;
        config.dimensions = dimensions.try_into().map_err(|found: Vec<_>| LoadError::Plan {
            table: "dimensions",
            problem: format!("{} dimensions, expected {}", found.len(), dimension::COUNT),
        })?;
    }
    config.wide_words = config.words;
    if tables.features & Feature::Large.bits() != 0 {
        config.wide_words = tables.large.wide_words;
        let roots: Vec<[u32; TREES]> = array("roots", &tables.large.roots)?;
        config.roots = roots.try_into().map_err(|found: Vec<_>| LoadError::Plan {
            table: "roots",
            problem: format!("{} families, expected {}", found.len(), family::COUNT),
        })?;
    }
    failsafe::put(&plan.failsafe, &mut config)?;
    config.set_places = set_places(spec)?;
    ban_rules::put(plan, &mut config)?;
    config.established_entry = established_entry(plan, spec).unwrap_or(u64::MAX);
    for (number, table) in addressed.iter().enumerate() {
        (config.last[number], config.table_offsets[number]) = (table.last(), table.offset as u32);
    }
    Ok(config)
}

/// Returns `None` if a filter in Audit mode has such an entry, because that one must count every established packet.
fn established_entry(plan: &NodePlan, spec: &LoadSpec) -> Option<u64> {
    let is_own = |(number, entry): &(usize, Entry)| {
        entry.rule == ESTABLISHED_ENTRY && applies(&plan.filters.tables, spec, *number)
    };
    let own = Vec::from_iter(entries(plan).enumerate().filter(is_own));
    let is_enforced = own.iter().all(|(_, entry)| entry.flags & entry_flags::AUDIT_FILTER == 0);
    own.first().filter(|_| is_enforced).map(|(number, _)| *number as u64)
}

/// Returns the constants that all programs of a node share.
pub fn node_config(limit_seed: u64) -> Config {
    let multipliers = bytemuck::cast(Hash::of(&[&b"addresses"[..], &limit_seed.to_ne_bytes()].concat()).0);
    Config { limit_seed, multipliers, tick_ns: tick_ns(), ..Config::EMPTY }
}

/// The resolution of the coarse clock is the length of a jiffy.
fn tick_ns() -> u64 {
    clock_getres(ClockId::CLOCK_MONOTONIC_COARSE).map_or(0, |tick| Duration::from(tick).as_nanos() as u64)
}

/// Returns the plan's features without those that no entry of this interface needs.
fn plan_features(tables: &FilterTables, spec: &LoadSpec, bits: usize, straight: &[Straight]) -> u64 {
    let selected = |index: usize| spec.mask[index / 64] >> (index % 64) & 1 == 1;
    if !(0..bits.min(MAX_BITS)).any(selected) {
        return 0;
    }
    tables.features & !unused_features(tables, &spec.mask, straight)
}

fn node_features(plan: &NodePlan, spec: &LoadSpec) -> u64 {
    let has_flow_table = spec.samples && plan.filters.parts.iter().any(FilterPart::is_sampled);
    let has_connections = has_xdp_entry(plan, spec, |entry| entry.flags & entry_flags::CONNECTION != 0);
    let has_bans = spec.hook == Hook::Xdp && !plan.filters.tables.bans.is_empty();
    let has_replies = entries(plan).any(|entry| entry.rule == ESTABLISHED_ENTRY);
    let is_on = |feature: &&Feature| match feature {
        Feature::Failsafe | Feature::DropStream => true,
        Feature::Balancer => image(spec).is_some(),
        Feature::Capture => spec.capture.is_some(),
        Feature::Egress => spec.hook == Hook::TcEgress,
        Feature::VlanMetadata => spec.bound_to.is_some(),
        Feature::Sampling => spec.samples,
        Feature::FlowTable => has_flow_table,
        Feature::Standby => has_flow_table && !plan.standby.is_empty(),
        Feature::Connections => has_connections,
        Feature::RemoteEnds => {
            let reads_flows = has_flow_table || has_connections || has_replies || has_bans;
            spec.has_later_program && (reads_flows || image(spec).is_some())
        }
        Feature::Bans => has_bans,
        Feature::IncomingFlows => {
            spec.records_incoming || (spec.hook == Hook::TcEgress && passes_replies(plan, spec))
        }
        Feature::WithoutEthernet => spec.without_ethernet,
        Feature::Deliveries => spec.has_later_program && image(spec).is_some(),
        Feature::TestClock => spec.has_test_clock,
        Feature::Challenge => has_xdp_entry(plan, spec, |entry| entry.action == EntryAction::Challenge as u8),
        // The plan decides on these.
        Feature::Entries
        | Feature::Continuing
        | Feature::Straight
        | Feature::Large
        | Feature::Limits
        | Feature::Marks
        | Feature::Checks
        | Feature::Steering
        | Feature::Sets
        | Feature::Established => false,
    };
    Feature::ALL.iter().filter(is_on).map(|feature| feature.bits()).sum()
}

/// Whether a filter of this program has `allowEstablished`.
fn passes_replies(plan: &NodePlan, spec: &LoadSpec) -> bool {
    let mut numbered = entries(plan).enumerate();
    numbered
        .any(|(number, entry)| entry.rule == ESTABLISHED_ENTRY && applies(&plan.filters.tables, spec, number))
}

/// Whether this is an XDP program, and the plan has such an entry on any interface.
fn has_xdp_entry(plan: &NodePlan, spec: &LoadSpec, is_wanted: impl Fn(Entry) -> bool) -> bool {
    spec.hook == Hook::Xdp && entries(plan).any(is_wanted)
}

/// Only XDP programs have a balancer.
fn image(spec: &LoadSpec) -> Option<ImageNeeds> {
    spec.image.filter(|_| spec.hook == Hook::Xdp)
}

/// Whether an entry of `mask` matches on this header field, a dimension from `FIRST_DETAIL` up to `PAYLOADS`.
pub fn matches_on_field(tables: &FilterTables, mask: &[u64; WORDS], field: usize) -> bool {
    // The row for packets without the field holds exactly the entries that ignore the field.
    let absent = element::<Dimension>(&tables.dimensions, field).unwrap_or_default().special;
    let ignoring: Row = element(&tables.rows, absent as usize).unwrap_or([0; WORDS]);
    let is_used = tables.features & features::dimension(field) != 0;
    is_used && ignoring.iter().zip(mask).any(|(ignoring, mask)| mask & !ignoring != 0)
}

/// Returns the [`OPTIONAL_FEATURES`] that no entry of this interface needs.
fn unused_features(tables: &FilterTables, mask: &[u64; WORDS], straight: &[Straight]) -> u64 {
    let is_here = |row: &Row| row.iter().zip(mask).any(|(row, mask)| row & mask != 0);
    let row = |place: u32| -> Row {
        let row: Option<u32> = element(&tables.direct, place as usize);
        row.and_then(|row| element(&tables.rows, row as usize)).unwrap_or([0; WORDS])
    };
    // A set's row has the bits of the entries that match on the set.
    let sets = |side: usize, first: u32| {
        let used = element::<Dimension>(&tables.dimensions, side).unwrap_or_default().intervals;
        (0..MAX_SETS as u32).any(|set| used >> set & 1 == 1 && is_here(&row(first + set)))
    };
    let [no, yes] = [0, 1].map(|answer| row(dimension::DIRECT_ESTABLISHED + answer));
    let connections: Row = std::array::from_fn(|word| no[word] ^ yes[word]);
    let by_rows = [
        (
            dimension::SOURCE_SETS,
            tests::SOURCE_SETS,
            sets(dimension::SOURCE_SETS, dimension::DIRECT_SOURCE_SETS),
        ),
        (
            dimension::DESTINATION_SETS,
            tests::DESTINATION_SETS,
            sets(dimension::DESTINATION_SETS, dimension::DIRECT_DESTINATION_SETS),
        ),
        (dimension::ESTABLISHED, tests::ESTABLISHED, is_here(&connections)),
    ];
    let by_constants = |test: u16| straight.iter().any(|entry| entry.tests & test != 0);
    let unused_features = by_rows.into_iter().filter(|(_, test, asked)| !asked && !by_constants(*test));
    let fields = (dimension::FIRST_DETAIL..dimension::PAYLOADS)
        .filter(|field| !matches_on_field(tables, mask, *field));
    unused_features.map(|(index, ..)| index).chain(fields).map(features::dimension).sum()
}

/// Capacity of the program's counter array: exact for a private array, else the smallest shared size that fits.
fn slots(spec: &LoadSpec) -> u32 {
    let used = spec
        .entry_slots
        .iter()
        .chain(&spec.standby_slots)
        .max()
        .map_or(1, |last| last + 1)
        .max(spec.image.map_or(0, |needs| needs.slots));
    let shared = COUNTER_CAPACITIES.into_iter().find(|capacity| *capacity >= used);
    if spec.pins.is_some() { shared.unwrap_or(MAX_SLOTS) } else { used.min(MAX_SLOTS) }
}

fn words(plan: &NodePlan, count: &Counts) -> Result<u32, LoadError> {
    let needed = count.bits.div_ceil(64).max(1);
    let words = (plan.filters.tables.words as usize).max(1);
    if words < needed || words > WORDS {
        let problem = format!("{words} words for {} bits, expected {needed}..={WORDS}", count.bits);
        return Err(LoadError::Plan { table: "words", problem });
    }
    Ok(words as u32)
}

/// Returns the inlined comparisons of this interface's entries, each with its entry's counter slot.
fn straight(plan: &NodePlan, spec: &LoadSpec) -> Result<[Straight; MAX_STRAIGHT], LoadError> {
    let table = "straight";
    let comparisons: Vec<Straight> = array(table, &plan.filters.tables.straight)?;
    let entries = spec.entry_slots.len();
    let sorted = comparisons.is_sorted_by_key(|one| one.entry);
    let known = comparisons.last().is_none_or(|last| usize::from(last.entry) < entries);
    if comparisons.len() > MAX_STRAIGHT || !sorted || !known {
        let found = comparisons.len();
        let problem =
            format!("{found} comparisons of {entries} entries, at most {MAX_STRAIGHT} in their order");
        return Err(LoadError::Plan { table, problem });
    }
    let mut all = [Straight::default(); MAX_STRAIGHT];
    for (place, comparison) in all.iter_mut().zip(comparisons) {
        let entry = usize::from(comparison.entry);
        if spec.mask[entry / 64] >> (entry % 64) & 1 == 1 {
            let slot = u16::try_from(spec.entry_slots[entry]);
            let slot = slot.map_err(|error| LoadError::Plan { table, problem: error.to_string() })?;
            *place = Straight { slot, ..comparison };
        }
    }
    Ok(all)
}

fn set_places(spec: &LoadSpec) -> Result<[u32; MAX_SETS], LoadError> {
    let found = spec.set_places.len();
    let problem = || LoadError::Plan {
        table: SharedMap::Sets.name(),
        problem: format!("{found} sets, at most {MAX_SETS}"),
    };
    let mut places = [0; MAX_SETS];
    places.get_mut(..found).ok_or_else(problem)?.copy_from_slice(&spec.set_places);
    Ok(places)
}

fn same_length(table: &'static str, elements: usize, slots: usize) -> Result<(), LoadError> {
    if elements == slots {
        return Ok(());
    }
    Err(LoadError::Plan { table, problem: format!("{elements} elements, but slots for {slots} were given") })
}
