//! Optimization barriers that keep the program within the limits of the verifier.

use core::arch::asm;

/// Hides where a number comes from, or the compiler makes the arithmetic a branch again.
#[inline(always)]
pub fn opaque(number: u64) -> u64 {
    let mut number = number;
    // SAFETY: no instruction.
    unsafe { asm!("/* {0} */", inout(reg) number, options(pure, nomem, nostack, preserves_flags)) };
    number
}

/// Makes the compiler finish computing a number before the next volatile access. Otherwise it may load all inputs of a loop first, and
/// keep them on the stack.
#[inline(always)]
pub fn computed(number: u64) -> u64 {
    let mut number = number;
    // SAFETY: no instruction.
    unsafe { asm!("/* {0} */", inout(reg) number, options(nostack, preserves_flags)) };
    number
}
