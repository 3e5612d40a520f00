//! Reads and writes the words of the map `PROOFS`. `ebpf/abi/src/proof.rs` describes them.

use crate::maps::PROOFS;

#[inline(always)]
pub fn get(index: u32) -> u64 {
    // SAFETY: an aligned word of the map, which other CPUs may overwrite.
    PROOFS.get_ptr(index).map_or(0, |word| unsafe { word.read_volatile() })
}

/// Skips an unchanged word, so that CPUs can share its cache line.
#[inline(always)]
pub fn set(index: u32, value: u64) {
    // SAFETY: an aligned word of the map.
    if let Some(word) = PROOFS.get_ptr_mut(index).filter(|word| unsafe { word.read_volatile() } != value) {
        // SAFETY: as above.
        unsafe { word.write_volatile(value) };
    }
}
