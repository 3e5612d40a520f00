//! The clocks of the rate limits, the flow table, the retry test and the challenge. A test can replace them with its own.

use aya_ebpf::helpers::generated::{bpf_jiffies64, bpf_ktime_get_coarse_ns, bpf_ktime_get_ns};
use sluice_abi::Feature;

use crate::constants::{enabled, tick_ns};
use crate::maps::TRACE;

/// Returns nanoseconds from an arbitrary origin, in steps of one jiffy. The verifier replaces the call with a load.
#[inline(always)]
pub fn jiffies_ns() -> u64 {
    // SAFETY: a helper without arguments.
    test_clock_or(|| tick_ns() * unsafe { bpf_jiffies64() })
}

/// Returns the nanoseconds of CLOCK_MONOTONIC, in steps of one jiffy.
#[inline(always)]
pub fn coarse_ns() -> u64 {
    // SAFETY: a helper without arguments.
    test_clock_or(|| unsafe { bpf_ktime_get_coarse_ns() })
}

/// Returns the nanoseconds of CLOCK_MONOTONIC.
#[inline(always)]
pub fn exact_ns() -> u64 {
    // SAFETY: a helper without arguments.
    test_clock_or(|| unsafe { bpf_ktime_get_ns() })
}

#[inline(always)]
fn test_clock_or(clock: impl Fn() -> u64) -> u64 {
    if enabled(Feature::TestClock) { TRACE.get(0).map_or(0, |trace| trace.now) } else { clock() }
}
