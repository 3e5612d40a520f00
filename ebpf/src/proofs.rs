//! Reads and writes the words of the map `PROOFS`. `ebpf/abi/src/proof.rs` describes them.

use crate::maps::PROOFS;

#[inline(always)]
pub fn get(index: u32) -> u64 {
    // SAFETY: an aligned word of the map, which other CPUs may overwrite.
    PROOFS.get_ptr(index).map_or(0, |word| unsafe { word.read_volatile() })
}

/// Writes a word. It skips an unchanged word, so that CPUs can share its cache line.
#[inline(always)]
pub fn set(index: u32, value: u64) {
    let Some(word) = PROOFS.get_ptr_mut(index) else { return };
    // SAFETY: an aligned word of the map.
    unsafe {
        if word.read_volatile() != value {
            word.write_volatile(value);
        }
    }
}

/// Returns an element of the array of `T` that begins at the word `first`. The size of `T` must divide that of a word.
#[inline(always)]
pub fn element<T>(first: u32, number: u32) -> Option<*mut T> {
    let per_word = (size_of::<u64>() / size_of::<T>()) as u32;
    let word = PROOFS.get_ptr_mut(first + number / per_word)?;
    Some(word.cast::<T>().wrapping_add((number % per_word) as usize))
}

/// Like [`set`], for an [`element`].
#[inline(always)]
pub fn set_byte(first: u32, number: u32, value: u8) {
    let Some(byte) = element::<u8>(first, number) else { return };
    // SAFETY: a byte of the map.
    unsafe {
        if byte.read_volatile() != value {
            byte.write_volatile(value);
        }
    }
}
