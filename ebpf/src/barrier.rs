//! An optimization barrier that keeps the compiler from turning arithmetic back into branches.

use core::arch::asm;

/// Hides where a number comes from, or the compiler makes the arithmetic a branch again.
#[inline(always)]
pub fn opaque(number: u64) -> u64 {
    let mut number = number;
    // SAFETY: no instruction.
    unsafe { asm!("/* {0} */", inout(reg) number, options(pure, nomem, nostack, preserves_flags)) };
    number
}
