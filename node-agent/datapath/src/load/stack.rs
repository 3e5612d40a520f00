//! Computes the BPF stack that a function needs.

use super::instruction::{FRAME, Instruction};

/// Returns the bytes below the frame pointer that a function accesses or takes the address of.
pub fn frame_size(function: &[Instruction]) -> u32 {
    let accessed = function.iter().filter(|one| one.touches_frame()).map(|one| i32::from(one.off));
    // The compiler and the generators add the offset in the instruction after the copy.
    let is_address = |pair: &&[Instruction]| {
        pair[0].copies(FRAME) && pair[1].adds_constant() && pair[1].dst == pair[0].dst
    };
    let addressed = function.windows(2).filter(is_address).map(|pair| pair[1].imm);
    accessed.chain(addressed).fold(0, i32::min).unsigned_abs()
}
