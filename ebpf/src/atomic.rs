//! Atomic addition on map values, which `core::sync` does not offer for BPF.

use core::intrinsics::{AtomicOrdering, atomic_xadd};

/// # Safety
/// `word` must point to an aligned word of a map.
#[inline(always)]
pub unsafe fn add(word: *mut u64, amount: u64) {
    // SAFETY: the caller guarantees that the word is valid.
    unsafe { atomic_xadd::<_, _, { AtomicOrdering::Relaxed }>(word, amount) };
}
