//! Builds the row for address sets. It has the entries that use a set containing the address, and those that
//! use no set.

use sluice_abi::{Row, dimension::*};

use super::Details;
use crate::branchless::lowest;
use crate::constants::{dimension, used};
use crate::maps::{DIRECT, ROWS};
use crate::packet::Packet;
use crate::scratch;

#[inline(always)]
pub fn fill(row: &Details, packet: &Packet) -> Option<()> {
    fill_for_address::<SOURCE_SETS>(row, packet.source_sets, DIRECT_SOURCE_SETS)?;
    fill_for_address::<DESTINATION_SETS>(row, packet.destination_sets, DIRECT_DESTINATION_SETS)
}

#[inline(always)]
fn fill_for_address<const DIMENSION: usize>(row: &Details, sets: u32, first_direct: u32) -> Option<()> {
    if !used::<DIMENSION>() {
        return Some(());
    }
    let constants = dimension::<DIMENSION>();
    if sets == 0 {
        row.and(constants.special);
        return Some(());
    }

    let union = Details(scratch::details_of_sets()?);
    let without_sets: *const Row = ROWS.get(constants.special);
    // SAFETY: the word is within the row.
    union.update_words(|word, _| unsafe { *without_sets.cast::<u64>().add(word) });

    // For this dimension, `intervals` has a bit for each set in use.
    let mut remaining_sets = constants.intervals;
    while remaining_sets != 0 {
        let set = lowest(remaining_sets as u64);
        remaining_sets &= remaining_sets - 1;
        if sets >> set & 1 != 0 {
            let using_set: *const Row = ROWS.get(*DIRECT.get(first_direct + set));
            // SAFETY: as above.
            union.update_words(|word, bits| bits | unsafe { *using_set.cast::<u64>().add(word) });
        }
    }

    // SAFETY: as above.
    row.update_words(|word, bits| bits & unsafe { *union.0.cast::<u64>().add(word) });
    Some(())
}
