//! Builds the contents of the table maps from a plan.

use std::mem::offset_of;
use std::os::fd::BorrowedFd;

use bytemuck::Pod;
use sluice_abi::{Entry, Limit, MAX_ENTRIES, Mark, Pattern, Record, RecordV4, RecordV6, Redirect};
use sluice_plan::NodePlan;

use super::direct_tables::DirectTable;
use super::{LoadError, LoadSpec, redirects};
use crate::bpf;

pub const ENTRY: &str = "ENTRIES";
pub const LIMITS: &str = "LIMITS";

/// One map's contents. Arrays have their indices as keys.
pub struct Table {
    pub name: &'static str,
    keys: Vec<u8>,
    values: Vec<u8>,
    count: usize,
}

impl Table {
    /// The kernel has no map without elements.
    pub fn max_entries(&self) -> u32 {
        self.count.max(1) as u32
    }

    pub fn value_size(&self) -> Option<u32> {
        let size = self.values.len().checked_div(self.count)?;
        u32::try_from(size).ok()
    }

    pub fn fill(&self, map: BorrowedFd<'_>) -> Result<(), LoadError> {
        bpf::update_batch(map, &self.keys, &self.values, self.count as u32).map_err(|source| LoadError::Map {
            name: self.name.into(),
            action: "fill",
            source,
        })
    }

    pub fn array(name: &'static str, values: &[u8], value_size: usize) -> Result<Table, LoadError> {
        if !values.len().is_multiple_of(value_size) {
            let problem = format!("{} bytes, not a multiple of {value_size}", values.len());
            return Err(LoadError::Plan { table: name, problem });
        }
        let count = values.len() / value_size;
        let keys = (0..count as u32).flat_map(u32::to_ne_bytes).collect();
        Ok(Table { name, keys, values: values.to_vec(), count })
    }
}

pub fn tables(
    plan: &NodePlan,
    spec: &LoadSpec,
    addressed: Vec<DirectTable>,
) -> Result<Vec<Table>, LoadError> {
    let filters = &plan.filters.tables;
    let mut tables = vec![
        Table::array(LIMITS, &filters.limits, size_of::<Limit>())?,
        Table::array("MARKS", &filters.marks, size_of::<Mark>())?,
        Table::array("REDIRECTS", &redirects::table(&filters.steering), size_of::<Redirect>())?,
        Table::array("PATTERNS", &filters.patterns, size_of::<Pattern>())?,
        Table::array("REGIONS", bytemuck::cast_slice(&spec.limit_regions), size_of::<u32>())?,
    ];
    let addressed = addressed.into_iter().map(|DirectTable { name, bytes, .. }| Table {
        name,
        keys: 0u32.to_ne_bytes().to_vec(),
        values: bytes,
        count: 1,
    });
    tables.extend(addressed);
    let entries = filters.entries.len() / size_of::<Entry>();
    if entries > MAX_ENTRIES {
        let problem = format!("{entries} entries, at most {MAX_ENTRIES}");
        return Err(LoadError::Plan { table: ENTRY, problem });
    }
    Ok(tables)
}

/// The records with the counter slots of their entries, which are this node's; zero where there are none.
pub fn with_slots(records: &[u8], size: usize, slots: &[u32]) -> Vec<u8> {
    const { assert!(offset_of!(RecordV4, record) == 0 && offset_of!(RecordV6, record) == 0) };
    let mut records = records.to_vec();
    for one in records.chunks_exact_mut(size) {
        let mut record: Record = bytemuck::pod_read_unaligned(&one[..size_of::<Record>()]);
        let slot = slots.get(usize::from(record.entry)).copied().unwrap_or(0);
        record.slot = slot as u16;
        one[..size_of::<Record>()].copy_from_slice(bytemuck::bytes_of(&record));
    }
    records
}

/// As [`with_slots`], for the entries themselves.
pub fn entries_with_slots(entries: &[u8], slots: &[u32]) -> Vec<u8> {
    let mut entries = entries.to_vec();
    for (number, one) in entries.chunks_exact_mut(size_of::<Entry>()).enumerate() {
        let slot = slots.get(number).copied().unwrap_or(0);
        let entry = Entry { slot: slot as u16, ..bytemuck::pod_read_unaligned(one) };
        one.copy_from_slice(bytemuck::bytes_of(&entry));
    }
    entries
}

/// The bytes as elements, wherever they lie in memory.
pub fn array<T: Pod>(table: &'static str, bytes: &[u8]) -> Result<Vec<T>, LoadError> {
    if !bytes.len().is_multiple_of(size_of::<T>()) {
        let problem = format!("{} bytes, not a multiple of {}", bytes.len(), size_of::<T>());
        return Err(LoadError::Plan { table, problem });
    }
    Ok(bytes.chunks_exact(size_of::<T>()).map(bytemuck::pod_read_unaligned).collect())
}
