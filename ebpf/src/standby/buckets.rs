//! Charges the two token buckets of an armed rule: that of its trickle, and that of its limit.

use aya_ebpf::helpers::generated::bpf_ktime_get_coarse_ns;
use sluice_abi::{ArmedRule, Feature, TRICKLE_PER_SECOND, UNITS_PER_NS, armed_flags};

use crate::constants::enabled;
use crate::maps::ARMED_TOKENS;
use crate::token_bucket::take;

/// The bucket of a limit or a trickle holds the packets of this many nanoseconds.
const BURST_NS: u64 = 100_000_000;

/// Returns false if the rule's trickle has no room for another packet.
#[inline(always)]
pub fn take_trickle_token(rule: &ArmedRule, number: u32) -> bool {
    let cost = if rule.flags & armed_flags::SLOW_TRICKLE != 0 {
        BURST_NS
    } else {
        1_000_000_000 / TRICKLE_PER_SECOND
    };
    let trickle_bucket = 2 * number;
    take_armed_token(trickle_bucket, BURST_NS, cost) != 0
}

/// Returns false if the packet exceeds the rule's limit.
#[inline(always)]
pub fn take_limit_token(rule: &ArmedRule, number: u32) -> bool {
    let limit_bucket = 2 * number + 1;
    take_armed_token(limit_bucket, BURST_NS + rule.interval as u64, rule.interval as u64) != 0
}

/// Returns 1 if the bucket has room. `depth` and `cost` are in nanoseconds.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn take_armed_token(bucket: u32, depth: u64, cost: u64) -> u32 {
    // Older kernels verify this function whether it is called or not.
    if !enabled(Feature::Standby) {
        return 0;
    }

    let Some(bucket) = ARMED_TOKENS.get_ptr_mut(bucket) else { return 0 };
    // SAFETY: a helper without arguments.
    let now = unsafe { bpf_ktime_get_coarse_ns() };
    take::<1>(bucket, depth * UNITS_PER_NS, cost * UNITS_PER_NS, now * UNITS_PER_NS) as u32
}
