//! Builds the contents of the table maps from a plan.

use std::os::fd::BorrowedFd;

use sluice_abi::{Entry, Limit, MAX_ENTRIES, Mark, Pattern, Redirect, table};
use sluice_plan::NodePlan;

use super::direct_tables::DirectTable;
use super::redirects;
use super::spec::LoadSpec;
use crate::bpf;
use crate::error::LoadError;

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
    /// Returns at least 1, because the kernel does not allow empty maps.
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
    // The directly addressed tables share the single value of one map.
    let mut joined = Vec::new();
    for DirectTable { offset, bytes, .. } in addressed {
        joined.resize(offset, 0);
        joined.extend(bytes);
    }
    tables.push(Table::array(table::MAP, &joined, joined.len())?);
    let entries = filters.entries.len() / size_of::<Entry>();
    if entries > MAX_ENTRIES {
        let problem = format!("{entries} entries, at most {MAX_ENTRIES}");
        return Err(LoadError::Plan { table: ENTRY, problem });
    }
    Ok(tables)
}
