//! Compares numbers and finds set bits without branches.

use crate::barrier::opaque;

/// Returns 1 if `start <= value`, else 0. Both must be below 2^63.
#[inline(always)]
pub fn starts_at_or_below(start: u64, value: u64) -> u32 {
    flag(opaque(value.wrapping_sub(start)) >> 63 ^ 1)
}

/// Returns 1 if the number is 0, else 0. Only for 0 do both the number and its negation lack the sign bit.
#[inline(always)]
pub fn is_zero(number: u64) -> u64 {
    // Without this barrier, the compiler recognises the idiom and emits a branch.
    let negation = opaque(number.wrapping_neg());
    opaque(!(number | negation) >> 63)
}

/// Returns the bit for use as a factor. Newer verifiers would fork on a mask that is either all ones or zero.
#[inline(always)]
pub fn flag(bit: u64) -> u32 {
    opaque(bit) as u32
}

/// Returns 1 if `minuend - subtrahend - carried` is below zero (Hacker's Delight, 2-13).
#[inline(always)]
pub fn borrow(minuend: u64, subtrahend: u64, carried: u64) -> u64 {
    let difference = opaque(minuend.wrapping_sub(subtrahend).wrapping_sub(carried));
    opaque(((!minuend & subtrahend) | ((!minuend | subtrahend) & difference)) >> 63)
}

/// Returns the index of the lowest set bit by a branchless count of the bits below it. Without the barrier,
/// the compiler would use a lookup table, and the verifier would explore every possible value.
#[inline(always)]
pub fn lowest(bits: u64) -> u32 {
    let below = opaque(!bits & bits.wrapping_sub(1));
    let pairs = below - (below >> 1 & 0x5555_5555_5555_5555);
    let nibbles = (pairs & 0x3333_3333_3333_3333) + (pairs >> 2 & 0x3333_3333_3333_3333);
    let bytes = (nibbles + (nibbles >> 4)) & 0x0f0f_0f0f_0f0f_0f0f;
    (bytes.wrapping_mul(0x0101_0101_0101_0101) >> 56) as u32 & 63
}
