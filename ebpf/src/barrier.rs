//! Controls what the optimisers do with values and loads, for the sake of the verifier and of the CPU's cache.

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

/// Makes the verifier forget a byte's range, so that it walks the following code once for all ranges. The byte takes a detour
/// through an odd address of the stack, where the verifier tracks no values.
#[inline(always)]
pub fn untracked(byte: u8) -> u8 {
    // A `u16` lies at an even address, so its second byte lies at an odd one.
    let mut buffer = 0u16;
    // The barrier hides the address. The compiler could otherwise shrink the buffer to the one byte in use, and place that anywhere.
    let address = computed((&raw mut buffer) as u64) as *mut u8;
    // SAFETY: the second byte of the local.
    unsafe {
        address.add(1).write_volatile(byte);
        address.add(1).read_volatile()
    }
}

/// Reads memory so that its cache miss overlaps with the next instructions. BPF has no prefetch instruction, and the loader removes a
/// load whose value is unused.
///
/// # Safety
/// The address must be readable.
#[inline(always)]
pub unsafe fn prefetch<T>(address: *const T) {
    let mut sink = 0u8;
    // SAFETY: the caller vouches for the address.
    unsafe { (&raw mut sink).write_volatile(address.cast::<u8>().read_volatile()) };
}

/// Returns `0..count`, and hides `count` from the compiler, so that it cannot unroll a loop over the range. The verifier still sees
/// the constant, and can prove that the loop ends.
#[inline(always)]
pub fn range_without_unrolling(count: u32) -> core::ops::Range<u64> {
    0..opaque(count as u64)
}
