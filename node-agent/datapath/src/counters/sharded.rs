//! Reads and resets the counter array that groups of CPUs share.

use std::io;
use std::os::fd::BorrowedFd;

use sluice_abi::{COUNTER_SHARDS, Counter, MAX_SLOTS, VERDICTS};

use crate::bpf;
use crate::records::records;

fn index(shard: u32, verdict: u32, slot: u32) -> u32 {
    (shard * VERDICTS + verdict) * MAX_SLOTS + slot
}

/// Returns one verdict of the slots below `end` in one shard.
pub fn read(map: BorrowedFd<'_>, shard: u32, verdict: u32, end: u32) -> io::Result<Vec<Counter>> {
    let values = bpf::array_range(map, index(shard, verdict, 0), end)?;
    Ok(records(&values).collect())
}

pub fn zero(map: BorrowedFd<'_>, slots: &[u32]) -> io::Result<()> {
    let zeros = vec![0; slots.len() * VERDICTS as usize * size_of::<Counter>()];
    for shard in 0..COUNTER_SHARDS {
        let of_verdict = |verdict| slots.iter().map(move |slot| index(shard, verdict, *slot));
        let keys: Vec<u32> = (0..VERDICTS).flat_map(of_verdict).collect();
        bpf::update_batch(map, bytemuck::cast_slice(&keys), &zeros, keys.len() as u32)?;
    }
    Ok(())
}
