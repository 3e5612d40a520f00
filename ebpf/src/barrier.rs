//! Optimization barriers that keep the program within the limits of the verifier.

use core::arch::asm;

/// Hides a value's origin from the compiler, which would otherwise turn branchless arithmetic back into a
/// branch.
#[inline(always)]
pub fn opaque(number: u64) -> u64 {
    let mut number = number;
    // SAFETY: the assembly is empty.
    unsafe { asm!("/* {0} */", inout(reg) number, options(pure, nomem, nostack, preserves_flags)) };
    number
}

/// Makes the compiler finish computing a number before the next volatile access. Otherwise it may load all inputs of a loop first, and
/// keep them on the stack.
#[inline(always)]
pub fn computed(number: u64) -> u64 {
    let mut number = number;
    // SAFETY: the assembly is empty.
    unsafe { asm!("/* {0} */", inout(reg) number, options(nostack, preserves_flags)) };
    number
}
