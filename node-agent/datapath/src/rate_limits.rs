//! Prepares and frees the token buckets of rate limits. `ebpf/abi/src/limit.rs` describes them.

use std::io;
use std::os::fd::{AsRawFd, BorrowedFd, OwnedFd};

use sluice_abi::{FullAt, LIMIT_BUCKETS, LIMIT_TABLE, Limit};
use sluice_plan::NodePlan;

use crate::bpf;
use crate::records::records;

/// The shared maps of all rate limits.
pub struct Buckets<'a> {
    pub tokens: BorrowedFd<'a>,
    pub tables: BorrowedFd<'a>,
}

impl Buckets<'_> {
    /// Fills the buckets of regions that have a new owner.
    pub fn reset(&self, regions: &[u32]) -> io::Result<()> {
        let full = [FullAt::MIN; LIMIT_BUCKETS as usize];
        for region in regions {
            let keys = Vec::from_iter(region * LIMIT_BUCKETS..(region + 1) * LIMIT_BUCKETS);
            bpf::update_batch(
                self.tokens,
                bytemuck::cast_slice(&keys),
                bytemuck::cast_slice(&full),
                LIMIT_BUCKETS,
            )?;
            self.free_table(*region)?;
        }
        Ok(())
    }

    /// Creates the missing tables of the plan's limits. `regions` has the region of each limit.
    pub fn add_tables(&self, plan: &NodePlan, regions: &[u32]) -> io::Result<()> {
        let limits = records::<Limit>(&plan.filters.tables.limits);
        let mut keys: Vec<u32> = Vec::new();
        let mut tables: Vec<OwnedFd> = Vec::new();
        for (limit, region) in limits.zip(regions) {
            if limit.has_keys() && bpf::inner_id(self.tables, *region)?.is_none() {
                keys.push(*region);
                tables.push(bpf::create_map("limit", &LIMIT_TABLE)?);
            }
        }
        let values: Vec<i32> = tables.iter().map(AsRawFd::as_raw_fd).collect();
        bpf::update_batch(
            self.tables,
            bytemuck::cast_slice(&keys),
            bytemuck::cast_slice(&values),
            keys.len() as u32,
        )
    }

    pub fn free_table(&self, region: u32) -> io::Result<()> {
        bpf::remove_inner(self.tables, region)
    }
}
