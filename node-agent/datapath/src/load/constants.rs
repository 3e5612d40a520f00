//! Computes the constants that specialise the program for a plan and an interface.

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
        config.dimensions = dimensions.try_into().map_err(|given: Vec<_>| LoadError::Plan {
            table: "dimensions",
            problem: format!("{} dimensions, expected {}", given.len(), dimension::COUNT),
        })?;
    }
    config.wide_words = config.words;
    if tables.features & Feature::Large.bits() != 0 {
        config.wide_words = tables.large.wide_words;
        let roots: Vec<[u32; TREES]> = array("roots", &tables.large.roots)?;
        config.roots = roots.try_into().map_err(|given: Vec<_>| LoadError::Plan {
            table: "roots",
            problem: format!("{} families, expected {}", given.len(), family::COUNT),
        })?;
    }
    failsafe::put(&plan.failsafe, &mut config)?;
    config.set_places = set_places(spec)?;
    failsafe::put_sets(plan, &mut config)?;
    ban_rules::put(plan, &mut config)?;
    config.established_entry = established_entry(plan, spec).unwrap_or(u64::MAX);
    for (number, table) in addressed.iter().enumerate() {
        config.last[number] = table.last();
        config.table_offsets[number] = table.offset as u32;
    }
    Ok(config)
}

/// Returns the interface's first entry for `allowEstablished`.
///
/// Returns `None` if a filter in Audit mode has such an entry, because that filter must count every established packet.
fn established_entry(plan: &NodePlan, spec: &LoadSpec) -> Option<u64> {
    let mut first = None;
    for (number, entry) in entries(plan).enumerate() {
        if entry.rule != ESTABLISHED_ENTRY || !applies(&plan.filters.tables, spec, number) {
            continue;
        }
        if entry.flags & entry_flags::AUDIT_FILTER != 0 {
            return None;
        }
        first = first.or(Some(number as u64));
    }
    first
}

/// Returns the constants that all programs of a node share.
pub fn node_config(limit_seed: u64) -> Config {
    let multipliers = bytemuck::cast(Hash::of(&[&b"addresses"[..], &limit_seed.to_ne_bytes()].concat()).0);
    Config { limit_seed, multipliers, tick_ns: tick_ns(), ..Config::EMPTY }
}

/// Returns the length of a jiffy, which is the resolution of the coarse clock.
fn tick_ns() -> u64 {
    clock_getres(ClockId::CLOCK_MONOTONIC_COARSE).map_or(0, |tick| Duration::from(tick).as_nanos() as u64)
}

/// Returns the plan's features without those that no entry of this interface needs.
fn plan_features(tables: &FilterTables, spec: &LoadSpec, bits: usize, straight: &[Straight]) -> u64 {
    let is_selected = |index: usize| spec.mask[index / 64] >> (index % 64) & 1 == 1;
    if !(0..bits.min(MAX_BITS)).any(is_selected) {
        return 0;
    }
    tables.features & !unused_features(tables, &spec.mask, straight)
}

/// Returns the features that depend on the node and the interface, and not only on the filter tables.
fn node_features(plan: &NodePlan, spec: &LoadSpec) -> u64 {
    let has_flow_table = spec.samples && plan.filters.parts.iter().any(FilterPart::is_sampled);
    let has_connections = has_xdp_entry(plan, spec, |entry| entry.flags & entry_flags::CONNECTION != 0);
    let has_bans = spec.hook == Hook::Xdp && !plan.filters.tables.bans.is_empty();
    let has_replies = entries(plan).any(|entry| entry.rule == ESTABLISHED_ENTRY);
    let is_on = |feature: &&Feature| match feature {
        Feature::Failsafe | Feature::DropStream => true,
        Feature::FailsafeRules => plan.failsafe.rules.is_some() && has_entries(spec),
        Feature::FailsafeSets => failsafe::uses_sets(plan),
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
        Feature::Reject => !plan.filters.tables.rejects.is_empty(),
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

fn has_entries(spec: &LoadSpec) -> bool {
    spec.mask.iter().any(|word| *word != 0)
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

/// Returns the needs of the program's balancer image. Only XDP programs have a balancer.
fn image(spec: &LoadSpec) -> Option<ImageNeeds> {
    if spec.hook == Hook::Xdp { spec.image } else { None }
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
    let has_selected_entry = |row: &Row| row.iter().zip(mask).any(|(word, mask)| word & mask != 0);
    let direct_row = |index: u32| -> Row {
        let number: Option<u32> = element(&tables.direct, index as usize);
        number.and_then(|number| element(&tables.rows, number as usize)).unwrap_or([0; WORDS])
    };
    // A set's row has the bits of the entries that match on the set.
    let rows_use_sets = |side: usize, first: u32| {
        // A dimension of sets keeps a bit for each used set in `intervals`.
        let used = element::<Dimension>(&tables.dimensions, side).unwrap_or_default().intervals;
        (0..MAX_SETS as u32).any(|set| used >> set & 1 == 1 && has_selected_entry(&direct_row(first + set)))
    };
    // The two rows differ in the entries that match on established packets.
    let other_row = direct_row(dimension::DIRECT_ESTABLISHED);
    let established_row = direct_row(dimension::DIRECT_ESTABLISHED + 1);
    let differing: Row = std::array::from_fn(|word| other_row[word] ^ established_row[word]);
    let is_inlined = |test: u16| straight.iter().any(|comparison| comparison.tests & test != 0);

    let mut unused = 0;
    if !rows_use_sets(dimension::SOURCE_SETS, dimension::DIRECT_SOURCE_SETS)
        && !is_inlined(tests::SOURCE_SETS)
    {
        unused |= features::dimension(dimension::SOURCE_SETS);
    }
    if !rows_use_sets(dimension::DESTINATION_SETS, dimension::DIRECT_DESTINATION_SETS)
        && !is_inlined(tests::DESTINATION_SETS)
    {
        unused |= features::dimension(dimension::DESTINATION_SETS);
    }
    if !has_selected_entry(&differing) && !is_inlined(tests::ESTABLISHED) {
        unused |= features::dimension(dimension::ESTABLISHED);
    }
    for field in dimension::FIRST_DETAIL..dimension::PAYLOADS {
        if !matches_on_field(tables, mask, field) {
            unused |= features::dimension(field);
        }
    }
    unused
}

/// Returns the capacity of the program's counter array: exact for a private array, else the smallest shared size that fits.
fn slots(spec: &LoadSpec) -> u32 {
    let last_rule_slot = spec.entry_slots.iter().chain(&spec.standby_slots).max();
    let used_by_rules = last_rule_slot.map_or(1, |last| last + 1);
    let used_by_balancers = spec.image.map_or(0, |needs| needs.slots);
    let used = used_by_rules.max(used_by_balancers);
    let shared = COUNTER_CAPACITIES.into_iter().find(|capacity| *capacity >= used);
    if spec.pins.is_some() { shared.unwrap_or(MAX_SLOTS) } else { used.min(MAX_SLOTS) }
}

/// Returns the number of 64-bit words that a row uses, after checking that they hold all bits.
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
    let is_sorted = comparisons.is_sorted_by_key(|comparison| comparison.entry);
    let entries_exist = comparisons.last().is_none_or(|last| usize::from(last.entry) < entries);
    if comparisons.len() > MAX_STRAIGHT || !is_sorted || !entries_exist {
        let count = comparisons.len();
        let problem =
            format!("{count} comparisons of {entries} entries, at most {MAX_STRAIGHT} in their order");
        return Err(LoadError::Plan { table, problem });
    }
    let mut inlined = [Straight::default(); MAX_STRAIGHT];
    for (constant, comparison) in inlined.iter_mut().zip(comparisons) {
        let entry = usize::from(comparison.entry);
        if spec.mask[entry / 64] >> (entry % 64) & 1 == 1 {
            let slot = u16::try_from(spec.entry_slots[entry]);
            let slot = slot.map_err(|error| LoadError::Plan { table, problem: error.to_string() })?;
            *constant = Straight { slot, ..comparison };
        }
    }
    Ok(inlined)
}

fn set_places(spec: &LoadSpec) -> Result<[u32; MAX_SETS], LoadError> {
    let count = spec.set_places.len();
    let problem = || LoadError::Plan {
        table: SharedMap::Sets.name(),
        problem: format!("{count} sets, at most {MAX_SETS}"),
    };
    let mut places = [0; MAX_SETS];
    places.get_mut(..count).ok_or_else(problem)?.copy_from_slice(&spec.set_places);
    Ok(places)
}

fn same_length(table: &'static str, elements: usize, slots: usize) -> Result<(), LoadError> {
    if elements == slots {
        return Ok(());
    }
    Err(LoadError::Plan { table, problem: format!("{elements} elements, but slots for {slots} were given") })
}
