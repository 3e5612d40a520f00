//! A token bucket in one word, which all CPUs update by compare-and-swap. All times are in the units of `sluice_abi::UNITS_PER_NS`.

use core::intrinsics::{AtomicOrdering, atomic_cxchg};

use sluice_abi::{FullAt, UNITS_PER_NS};

use crate::atomic;
use crate::barrier::opaque;

/// A debt that exceeds the burst by more than this stems from a rule that used the bucket earlier, with another rate. The excess
/// that races between CPUs cause is far smaller.
const MAX_EXCESS_DEBT: u64 = 1_000_000_000 * UNITS_PER_NS;
/// Keeps 512 CPUs from overdrawing a bucket by [`MAX_EXCESS_DEBT`], which would refill it.
const MAX_ADDED: u64 = MAX_EXCESS_DEBT / 512;

/// The bounds of a bucket's debt.
#[derive(Clone, Copy)]
pub struct Depth {
    /// The debt that the current packet may leave.
    pub allowed: u64,
    /// The debt that any packet may have left.
    pub deepest: u64,
}

impl Depth {
    #[inline(always)]
    pub fn of_burst(burst: u64) -> Depth {
        Depth { allowed: burst, deepest: burst }
    }
}

/// Returns the time until a bucket is full. A debt from an earlier rate is forgiven.
#[inline(always)]
pub fn debt(full_at: FullAt, burst: u64, now: u64) -> u64 {
    // For a full bucket, the difference wraps around.
    let debt = full_at.wrapping_sub(now);
    if debt > burst + MAX_EXCESS_DEBT { 0 } else { debt }
}

/// Takes one packet from a bucket that gains `PER_SECOND` and holds `BURST`. `now` is in nanoseconds.
#[cfg(not(feature = "tc"))]
#[inline(always)]
pub fn take_packet<const PER_SECOND: u64, const BURST: u64>(bucket: *mut FullAt, now: u64) -> bool {
    let cost = 1_000_000_000 / PER_SECOND * UNITS_PER_NS;
    take::<1>(bucket, BURST * cost, cost, now * UNITS_PER_NS)
}

/// Takes `cost` from a bucket that holds `burst`. Returns false if it has too little.
#[inline(always)]
pub fn take<const TRIES: u32>(bucket: *mut FullAt, burst: u64, cost: u64, now: u64) -> bool {
    take_within::<TRIES>(bucket, Depth::of_burst(burst), cost, now)
}

/// Adds `cost` to a bucket's debt. Returns false if the debt would exceed the allowed depth.
///
/// After `TRIES` lost races, a packet that still fits is charged by an addition, which cannot fail. Each CPU can then overdraw the
/// bucket by one packet.
#[inline(always)]
pub fn take_within<const TRIES: u32>(bucket: *mut FullAt, depth: Depth, cost: u64, now: u64) -> bool {
    let mut tries = 0;
    loop {
        // SAFETY: an aligned word of the map.
        let full_at = unsafe { bucket.read_volatile() };
        let new_debt = debt(full_at, depth.deepest, now) + cost;
        if new_debt > depth.allowed {
            return false;
        }
        if tries == TRIES {
            // SAFETY: as above.
            unsafe { atomic::add(bucket, cost.min(MAX_ADDED)) };
            return true;
        }
        // SAFETY: as above.
        let (previous, _) = unsafe {
            atomic_cxchg::<_, { AtomicOrdering::SeqCst }, { AtomicOrdering::SeqCst }>(
                bucket,
                full_at,
                now + new_debt,
            )
        };
        // The intrinsic's own flag takes four more instructions than this comparison.
        if opaque(previous) == full_at {
            return true;
        }
        tries += 1;
    }
}
