//! Reads the elements of a plan's tables, which the plan holds as bytes, and gives entries their counter slots.

use std::mem::offset_of;

use bytemuck::Pod;
use sluice_abi::{Bit, Entry, Feature, Limit, Record, RecordV4, RecordV6};
use sluice_plan::NodePlan;

use crate::error::LoadError;
use crate::records::records;

/// The number of elements in the plan's tables.
pub struct Counts {
    pub entries: usize,
    /// The number of used bits in a row.
    pub bits: usize,
    pub limits: usize,
    pub sets: usize,
}

impl Counts {
    pub fn of(plan: &NodePlan) -> Counts {
        let tables = &plan.filters.tables;
        let entries = tables.entries.len() / size_of::<Entry>();
        let is_large = tables.features & Feature::Large.bits() != 0;
        Counts {
            entries,
            bits: if is_large { tables.large.bits.len() / size_of::<Bit>() } else { entries },
            limits: plan.filters.tables.limits.len() / size_of::<Limit>(),
            sets: plan.sets.len(),
        }
    }
}

pub fn entries(plan: &NodePlan) -> impl Iterator<Item = Entry> {
    records(&plan.filters.tables.entries)
}

pub fn element<T: Pod>(bytes: &[u8], index: usize) -> Option<T> {
    bytes.chunks_exact(size_of::<T>()).nth(index).map(bytemuck::pod_read_unaligned)
}

/// Returns the records with this node's counter slots filled in. An entry without a slot gets zero.
pub fn with_slots(records: &[u8], size: usize, slots: &[u32]) -> Vec<u8> {
    const { assert!(offset_of!(RecordV4, record) == 0 && offset_of!(RecordV6, record) == 0) };
    let mut records = records.to_vec();
    for bytes in records.chunks_exact_mut(size) {
        let mut record: Record = bytemuck::pod_read_unaligned(&bytes[..size_of::<Record>()]);
        let slot = slots.get(usize::from(record.entry)).copied().unwrap_or(0);
        record.slot = slot as u16;
        bytes[..size_of::<Record>()].copy_from_slice(bytemuck::bytes_of(&record));
    }
    records
}

/// Like [`with_slots`], for the entries themselves.
pub fn entries_with_slots(entries: &[u8], slots: &[u32]) -> Vec<u8> {
    let mut entries = entries.to_vec();
    for (number, bytes) in entries.as_chunks_mut::<{ size_of::<Entry>() }>().0.iter_mut().enumerate() {
        let slot = slots.get(number).copied().unwrap_or(0);
        let entry = Entry { slot: slot as u16, ..bytemuck::pod_read_unaligned(bytes) };
        bytes.copy_from_slice(bytemuck::bytes_of(&entry));
    }
    entries
}

/// Decodes a table from bytes of any alignment.
pub fn array<T: Pod>(table: &'static str, bytes: &[u8]) -> Result<Vec<T>, LoadError> {
    if !bytes.len().is_multiple_of(size_of::<T>()) {
        let problem = format!("{} bytes, not a multiple of {}", bytes.len(), size_of::<T>());
        return Err(LoadError::Plan { table, problem });
    }
    Ok(records(bytes).collect())
}
