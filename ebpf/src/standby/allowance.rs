//! Admits the packets of the clients whose rate the agent has granted. `ebpf/abi/src/limiter.rs` describes the table.
//!
//! The buckets have no lock. Two CPUs that race for one let an extra packet through to the service's own bucket.

use sluice_abi::Feature;
use sluice_abi::limiter::{ALLOWANCE_WAYS, ALLOWED_PARTS, ALLOWED_TENTHS, Allowance, BURST_NS, ROW_WORDS};

use super::usage::{read, write};
use crate::barrier::opaque;
use crate::clock::coarse_ns;
use crate::constants::enabled;

/// Returns 1 if the packet is within its source's allowance, and within the part of the service that all allowances share.
///
/// The first two arguments are hashes. `cost` is the packet's part of the capacity, in nanoseconds.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn take_allowance(source: u64, service: u64, cost: u32) -> u32 {
    // Older kernels verify this function whether it is called or not.
    if !enabled(Feature::Standby) {
        return 0;
    }
    let Some((index, allowance)) = find(source) else { return 0 };

    let own_bucket = index + ROW_WORDS;
    let common_bucket = ALLOWED_PARTS + service as u32 % ROW_WORDS;
    let now = coarse_ns();
    let own_full_at = read(own_bucket).max(now);
    let common_full_at = read(common_bucket).max(now);
    if own_full_at.max(common_full_at) > now + BURST_NS {
        return 0;
    }
    write(own_bucket, own_full_at + allowance.interval_ns());
    write(common_bucket, common_full_at + cost as u64 * 10 / ALLOWED_TENTHS);
    1
}

#[inline(always)]
fn find(source: u64) -> Option<(u32, Allowance)> {
    let first = Allowance::first_index(source);
    // The barrier keeps this a loop, which takes less code.
    for way in 0..opaque(ALLOWANCE_WAYS.into()) as u32 {
        let allowance = Allowance(read(first + way));
        if allowance.is_of(source) {
            return Some((first + way, allowance));
        }
    }
    None
}
