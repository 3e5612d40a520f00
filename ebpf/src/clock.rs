//! The clock of the flow table and the defences.

use aya_ebpf::helpers::generated::bpf_jiffies64;

use crate::constants::tick_ns;

/// Returns nanoseconds from an arbitrary origin, in steps of one jiffy. The verifier replaces the call with a load.
#[inline(always)]
pub fn jiffies_ns() -> u64 {
    // SAFETY: a helper without arguments.
    tick_ns() * unsafe { bpf_jiffies64() }
}
