//! Binary search for the interval that contains a value.
//!
//! The search does not branch on the data. The verifier would explore 2^17 paths for the largest table, and
//! the CPU would mispredict half of the branches. The number of steps is a constant of the plan.

use sluice_abi::{Bound32, Bound64, Bound128, trie};

use crate::branchless::{borrow, flag, starts_at_or_below};
use crate::constants::dimension;
use crate::table::Table;

/// Returns the row of the last interval that starts at or below `value`.
#[inline(always)]
pub fn search32<const DIMENSION: usize, const TABLE: usize>(
    table: &Table<Bound32, TABLE>,
    value: u32,
) -> u32 {
    let mut low = 0;
    let mut length = dimension::<DIMENSION>().intervals;
    while length > 1 {
        let half = length >> 1;
        let bound = table.get(low + half);
        low += half * starts_at_or_below(bound.start as u64, value as u64);
        length -= half;
    }
    table.get(low).row
}

/// Returns the row of an IPv4 address. Uses the dimension's trie if there is one.
#[inline(always)]
pub fn search_v4<const DIMENSION: usize, const TABLE: usize, const TRIE: usize>(
    table: &Table<Bound32, TABLE>,
    trie: &Table<u32, TRIE>,
    address: u32,
) -> u32 {
    if trie.is_absent() {
        return search32::<DIMENSION, TABLE>(table, address);
    }
    // The levels of the trie take 16, 8 and 8 bits of the address.
    let mut element = *trie.get(address >> 16);
    if element & trie::BLOCK != 0 {
        element = *trie.get((element & !trie::BLOCK) + (address >> 8 & 0xff));
        if element & trie::BLOCK != 0 {
            element = *trie.get((element & !trie::BLOCK) + (address & 0xff));
        }
    }
    element
}

/// As [`search32`], for numbers below 2^63.
#[inline(always)]
pub fn search64<const DIMENSION: usize, const TABLE: usize>(
    table: &Table<Bound64, TABLE>,
    value: u64,
) -> u32 {
    let mut low = 0;
    let mut length = dimension::<DIMENSION>().intervals;
    while length > 1 {
        let half = length >> 1;
        let bound = table.get(low + half);
        low += half * starts_at_or_below(bound.start, value);
        length -= half;
    }
    table.get(low).row
}

/// As [`search32`], for the halves of an IPv6 address.
#[inline(always)]
pub fn search128<const DIMENSION: usize, const TABLE: usize>(
    table: &Table<Bound128, TABLE>,
    [high, low]: [u64; 2],
) -> u32 {
    let mut first = 0;
    let mut length = dimension::<DIMENSION>().intervals;
    while length > 1 {
        let half = length >> 1;
        let bound = table.get(first + half);
        // The bound starts at or below the address if subtracting it from the address needs no borrow.
        let borrowed = borrow(low, bound.low, 0);
        first += half * flag(borrow(high, bound.high, borrowed) ^ 1);
        length -= half;
    }
    table.get(first).row
}
