//! Decodes and validates the table bytes of a plan.
//!
//! The agent never loads a table that it has not validated.

mod programs;
mod steering;
mod table;
mod trees;

use std::collections::BTreeMap;
use std::net::IpAddr;

use sluice_abi::{
    Address, Bit, Bound32, Bound64, Bound128, Dimension, Entry, EntryAction, Feature, Limit, MAX_BALANCERS,
    MAX_BITS, MAX_ENTRIES, MAX_PATTERNS, MAX_SERVICES, Mark, NO_TARGET, PATTERN_BYTES, Pattern, PatternLayer,
    Row, Vip, VipKey, WORDS, dimension, features, kind,
};
use sluice_plan::{FilterTables, NodePlan};

use crate::error::{Error, Result};
use crate::records::records;
use table::ensure;

pub use table::elements;

/// The dimensions that are stored as intervals. Each has its index, the name of its table in the program, and the size of an
/// interval.
pub const BOUNDS: [(usize, &str, usize); 13] = [
    (dimension::SOURCE_V4, "SRC4", size_of::<Bound32>()),
    (dimension::DESTINATION_V4, "DST4", size_of::<Bound32>()),
    (dimension::SOURCE_V6, "SRC6", size_of::<Bound128>()),
    (dimension::DESTINATION_V6, "DST6", size_of::<Bound128>()),
    (dimension::SOURCE_PORT, "SPORT", size_of::<Bound32>()),
    (dimension::DESTINATION_PORT, "DPORT", size_of::<Bound32>()),
    (dimension::ICMP, "ICMP", size_of::<Bound32>()),
    (dimension::LENGTH, "LENGTH", size_of::<Bound32>()),
    (dimension::OUTER_VLAN, "OUTER_VLAN", size_of::<Bound32>()),
    (dimension::INNER_VLAN, "INNER_VLAN", size_of::<Bound32>()),
    (dimension::ETHER_TYPE, "ETHER_TYPE", size_of::<Bound32>()),
    (dimension::SOURCE_MAC, "SOURCE_MAC", size_of::<Bound64>()),
    (dimension::DESTINATION_MAC, "DESTINATION_MAC", size_of::<Bound64>()),
];

/// The range of each directly indexed dimension in the `direct` table.
const DIRECT: [(usize, std::ops::Range<u32>); 8 + dimension::PAYLOAD_GROUPS] = [
    (dimension::KIND, dimension::DIRECT_KIND..dimension::DIRECT_KIND + kind::KINDS),
    (dimension::PROTOCOL, dimension::DIRECT_PROTOCOL..dimension::DIRECT_TCP_FLAGS),
    (dimension::TCP_FLAGS, dimension::DIRECT_TCP_FLAGS..dimension::DIRECT_HOP_LIMIT),
    (dimension::HOP_LIMIT, dimension::DIRECT_HOP_LIMIT..dimension::DIRECT_TRAFFIC_CLASS),
    (dimension::TRAFFIC_CLASS, dimension::DIRECT_TRAFFIC_CLASS..dimension::DIRECT_IP_OPTIONS),
    (dimension::IP_OPTIONS, dimension::DIRECT_IP_OPTIONS..dimension::DIRECT_EXTENSION_HEADERS),
    (dimension::EXTENSION_HEADERS, dimension::DIRECT_EXTENSION_HEADERS..dimension::DIRECT_PAYLOADS),
    (dimension::PAYLOADS, dimension::payload_group(0)..dimension::payload_group(1)),
    (dimension::PAYLOADS + 1, dimension::payload_group(1)..dimension::payload_group(2)),
    (dimension::PAYLOADS + 2, dimension::payload_group(2)..dimension::payload_group(3)),
    (dimension::PAYLOADS + 3, dimension::payload_group(3)..dimension::payload_group(4)),
    (dimension::ESTABLISHED, dimension::DIRECT_ESTABLISHED..dimension::DIRECT_LEN),
];

/// Checks that every index in the plan's tables is in bounds.
pub fn check(plan: &NodePlan) -> Result<()> {
    let entries = check_entries(plan)?;
    let is_large = plan.filters.tables.features & Feature::Large.bits() != 0;
    let bits = if is_large { trees::check(&plan.filters, entries)? } else { entries };
    check_rows(plan, bits)?;
    programs::check(&plan.filters.tables)?;
    steering::check(&plan.filters)?;
    check_balancers(plan)
}

/// Returns the number of entries.
fn check_entries(plan: &NodePlan) -> Result<usize> {
    let entries: Vec<Entry> = elements("entries", &plan.filters.tables.entries)?;
    ensure(entries.len() <= MAX_ENTRIES, "entries", || format!("{}, at most {MAX_ENTRIES}", entries.len()))?;
    let limits = elements::<Limit>("limits", &plan.filters.tables.limits)?.len();
    let marks = elements::<Mark>("marks", &plan.filters.tables.marks)?.len();
    for (table, length, action) in
        [("limits", limits, EntryAction::RateLimit), ("marks", marks, EntryAction::Mark)]
    {
        let users = entries.iter().filter(|entry| entry.action == action as u8);
        // The entries of one rule share a setting.
        let mut settings: Vec<usize> = users.map(|entry| entry.setting.into()).collect();
        settings.dedup();
        ensure(settings.into_iter().eq(0..length), table, || {
            format!("{length}, which does not match the entries")
        })?;
    }
    for (number, entry) in entries.iter().enumerate() {
        let next = usize::from(entry.next_filter);
        ensure(next > number && next <= entries.len(), "entries", || {
            format!("entry {number} continues at {next} of {}", entries.len())
        })?;
    }
    for &number in &plan.filters.tables.rejects {
        let drops =
            entries.get(usize::from(number)).is_some_and(|entry| entry.action == EntryAction::Drop as u8);
        ensure(drops, "rejects", || format!("entry {number} does not drop"))?;
    }
    for part in &plan.filters.parts {
        ensure(part.first <= part.end && usize::from(part.end) <= entries.len(), "entries", || {
            format!("filter {} has {}..{} of {}", part.policy.name, part.first, part.end, entries.len())
        })?;
    }
    Ok(entries.len())
}

fn check_rows(plan: &NodePlan, bits: usize) -> Result<()> {
    let tables = &plan.filters.tables;
    let rows = elements::<Row>("rows", &tables.rows)?.len();
    let words = tables.words as usize;
    ensure(words <= WORDS && words * 64 >= bits, "words", || format!("{words} for {bits} bits"))?;
    let dimensions: Vec<Dimension> = elements("dimensions", &tables.dimensions)?;
    ensure(dimensions.len() == dimension::COUNT || dimensions.is_empty(), "dimensions", || {
        format!("{}, expected {}", dimensions.len(), dimension::COUNT)
    })?;
    check_patterns(tables, &dimensions)?;
    check_direct(tables, rows)?;
    check_bounds(tables, rows)
}

fn check_direct(tables: &FilterTables, rows: usize) -> Result<()> {
    let direct: Vec<u32> = elements("direct", &tables.direct)?;
    // The program does not look up unused dimensions, or any dimension if the rules are inlined. Those parts
    // of the table need no check.
    let looked_up = if tables.features & Feature::Straight.bits() != 0 { 0 } else { tables.features };
    let used = |index: usize| looked_up & features::dimension(index) != 0;
    for (_, part) in DIRECT.into_iter().filter(|(index, _)| used(*index)) {
        let Some(used_rows) = direct.get(part.start as usize..part.end as usize) else {
            let detail = format!("{} elements, expected {}", direct.len(), part.end);
            return Err(Error::InvalidPlan { table: "direct", detail });
        };
        check_row_numbers("direct", used_rows.iter().copied(), rows)?;
    }
    Ok(())
}

fn check_bounds(tables: &FilterTables, rows: usize) -> Result<()> {
    for (index, table, size) in BOUNDS {
        let bytes = tables.bounds.get(index).map_or(&[][..], Vec::as_slice);
        if size == size_of::<Bound128>() {
            check_row_numbers(
                table,
                elements::<Bound128>(table, bytes)?.iter().map(|bound| bound.row),
                rows,
            )?;
        } else if size == size_of::<Bound64>() {
            check_row_numbers(table, elements::<Bound64>(table, bytes)?.iter().map(|bound| bound.row), rows)?;
        } else {
            check_row_numbers(table, elements::<Bound32>(table, bytes)?.iter().map(|bound| bound.row), rows)?;
        }
    }
    Ok(())
}

fn check_row_numbers(
    table: &'static str,
    mut used_rows: impl Iterator<Item = u32>,
    rows: usize,
) -> Result<()> {
    match used_rows.find(|row| *row as usize >= rows) {
        Some(row) => Err(Error::InvalidPlan { table, detail: format!("row {row} of {rows}") }),
        None => Ok(()),
    }
}

fn check_patterns(tables: &FilterTables, dimensions: &[Dimension]) -> Result<()> {
    let patterns: Vec<Pattern> = elements("patterns", &tables.patterns)?;
    let declared = dimensions.get(dimension::PAYLOADS).map_or(0, |dimension| dimension.intervals as usize);
    ensure(patterns.len() == declared && declared <= MAX_PATTERNS, "patterns", || {
        format!("{} where the dimension specifies {declared}, at most {MAX_PATTERNS}", patterns.len())
    })?;
    let is_valid = |pattern: &Pattern| {
        (1..=PATTERN_BYTES as u32).contains(&pattern.length) && pattern.layer <= PatternLayer::Payload as u32
    };
    let invalid = patterns.iter().find(|pattern| !is_valid(pattern));
    ensure(invalid.is_none(), "patterns", || format!("{invalid:?} is invalid"))
}

fn check_balancers(plan: &NodePlan) -> Result<()> {
    let balancers = &plan.balancers;
    ensure(balancers.parts.len() <= MAX_BALANCERS, "balancers", || {
        format!("{}, at most {MAX_BALANCERS}", balancers.parts.len())
    })?;
    let mut ports = BTreeMap::<IpAddr, usize>::new();
    for vip in balancers.parts.iter().flat_map(|part| &part.vips) {
        let count = ports.entry(vip.address).or_default();
        *count += 1;
        ensure(*count <= MAX_SERVICES, "vips", || {
            format!("{} has more than {MAX_SERVICES} ports", vip.address)
        })?;
    }
    let ring: Vec<u32> = elements("ring", &balancers.tables.ring)?;
    let targets = elements::<Address>("targets", &balancers.tables.targets)?.len();
    let named: usize = balancers.parts.iter().map(|part| part.targets.len()).sum();
    ensure(targets == named, "targets", || format!("{targets} where the balancers refer to {named}"))?;
    let is_valid = |slot: &u32| *slot == NO_TARGET || (*slot as usize) < targets;
    ensure(ring.iter().all(is_valid), "ring", || format!("a slot points past the {targets} targets"))?;
    let slots: usize = balancers.parts.iter().map(|part| part.vips.len()).sum();
    for (key, vip) in vips(plan)? {
        let end = u64::from(vip.ring) + u64::from(vip.mask) + 1;
        let fits = end <= ring.len() as u64
            && (u64::from(vip.mask) + 1).is_power_of_two()
            && (vip.slot as usize) < slots
            && (vip.balancer as usize) < balancers.parts.len();
        ensure(fits, "vips", || format!("{key:?} has {vip:?} with a ring of {}", ring.len()))?;
    }
    Ok(())
}

/// Returns the VIP table's elements.
pub fn vips(plan: &NodePlan) -> Result<Vec<(VipKey, Vip)>> {
    #[repr(C)]
    #[derive(Clone, Copy, bytemuck::Pod, bytemuck::Zeroable)]
    struct Element(VipKey, Vip);
    let all: Vec<Element> = elements("vips", &plan.balancers.tables.vips)?;
    Ok(all.into_iter().map(|Element(key, vip)| (key, vip)).collect())
}

/// Returns the row bits that belong to the selected filters. `selected` takes a filter's position in the
/// plan.
pub fn mask(plan: &NodePlan, selected: impl Fn(usize) -> bool) -> [u64; WORDS] {
    let mut mask = [0; WORDS];
    let tables = &plan.filters.tables;
    if tables.features & Feature::Large.bits() != 0 {
        let bits = records::<Bit>(&tables.large.bits).take(MAX_BITS);
        for (position, bit) in bits.enumerate() {
            let filter = usize::from(bit.filter);
            if filter < plan.filters.parts.len() && selected(filter) {
                set_bit(&mut mask, position);
            }
        }
        return mask;
    }

    for (position, part) in plan.filters.parts.iter().enumerate() {
        if selected(position) {
            for entry in part.first..part.end {
                set_bit(&mut mask, usize::from(entry));
            }
        }
    }
    mask
}

pub fn set_bit(mask: &mut [u64], index: usize) {
    mask[index / 64] |= 1 << (index % 64);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_that_match_everything_need_no_rows() {
        let entry = Entry { next_filter: 1, ..Entry::default() };
        let mut plan = NodePlan::default();
        let tables = &mut plan.filters.tables;
        (tables.features, tables.words) = (Feature::Entries.bits(), 1);
        tables.entries = bytemuck::bytes_of(&entry).to_vec();
        tables.direct = vec![0; 4 * dimension::DIRECT_LEN as usize];
        assert!(check(&plan).is_ok());
        plan.filters.tables.features |= features::dimension(dimension::PROTOCOL);
        let error = check(&plan).expect_err("a lookup would use a missing row");
        assert!(error.to_string().contains("direct: row 0 of 0"), "{error}");
    }
}
