//! Hashes of words and addresses.

use crate::constants::multiplier;

/// The first multiplier of MurmurHash3's 64-bit finaliser (Appleby, public domain).
const MURMUR_MULTIPLIER: u64 = 0xff51_afd7_ed55_8ccd;

/// Mixes a word into the hash. Each input bit changes about half of the upper 32 bits.
#[inline(always)]
pub fn mix(hash: u64, word: u64) -> u64 {
    let mixed = (hash ^ word).wrapping_mul(MURMUR_MULTIPLIER);
    mixed ^ mixed >> 32
}

/// Multiplies each 32-bit word of an address with a secret, and adds the products. An attacker cannot choose
/// two addresses with equal sums.
#[inline(always)]
pub fn sum_of_words([high, low]: [u64; 2]) -> u64 {
    last_word(low)
        .wrapping_add((low >> 32).wrapping_mul(multiplier::<2>()))
        .wrapping_add((high as u32 as u64).wrapping_mul(multiplier::<1>()))
        .wrapping_add((high >> 32).wrapping_mul(multiplier::<0>()))
}

/// Returns the product for the lowest 32 bits alone.
#[inline(always)]
pub fn last_word(low: u64) -> u64 {
    (low as u32 as u64).wrapping_mul(multiplier::<3>())
}

#[inline(always)]
pub fn address_hash(address: [u64; 2]) -> u64 {
    let sum = sum_of_words(address);
    mix(sum >> 32, sum)
}
