//! Finds the address sets that contain a packet's addresses. `ebpf/abi/src/set.rs` describes the layout.

mod address;
mod blocks;
#[cfg(not(feature = "tc"))]
pub mod front;

use sluice_abi::{
    CUT_BUCKET, Feature, NO_FRONT, NOT_IN_FRONT, SET_CELLS, SET_DEPTH, SET_SEARCH_STEPS, dimension::*, kind,
    set_place,
};

use crate::branchless::lowest;
use crate::constants::{self, dimension, enabled, used};
use crate::packet::Packet;
use address::{Address, BucketHead, V4, V6};
use blocks::Blocks;

/// Records in the packet which sets contain its source and its destination.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn look_up_sets(packet: *mut Packet) -> u32 {
    // SAFETY: the caller passes a valid packet. The verifier requires the null check.
    let Some(packet) = (unsafe { packet.as_mut() }) else { return 0 };
    // Older kernels verify this function whether it is called or not.
    if !enabled(Feature::Sets) {
        return 0;
    }

    packet.source_sets = sets_of::<SOURCE_SETS>(packet.family, packet.source);
    packet.destination_sets = sets_of::<DESTINATION_SETS>(packet.family, packet.destination);
    1
}

/// Returns a bit for each set that contains the address. It searches only the sets that an entry uses in this dimension.
#[inline(always)]
fn sets_of<const DIMENSION: usize>(family: u32, [high, low]: [u64; 2]) -> u32 {
    if !used::<DIMENSION>() || family == kind::FAMILY_NONE {
        return 0;
    }
    // For this dimension, `intervals` has a bit for each set in use.
    let mut remaining_sets = dimension::<DIMENSION>().intervals;
    let mut containing_sets = 0;
    while remaining_sets != 0 {
        let set = lowest(remaining_sets as u64);
        remaining_sets &= remaining_sets - 1;
        containing_sets |= has_address(constants::set_place(set), family, [high, low]) << set;
    }
    containing_sets
}

/// Returns 1 if the address is in the set with this map slot.
#[inline(always)]
pub fn has_address(place: u32, family: u32, [high, low]: [u64; 2]) -> u32 {
    if family == kind::FAMILY_V6 {
        is_in_v6(set_place(place, true), high, low)
    } else {
        is_in_v4(set_place(place, false), low as u32, NO_FRONT)
    }
}

/// Returns 1 if the packet's source is in the set with this map slot.
#[cfg(not(feature = "tc"))]
#[inline(always)]
pub fn has_source(place: u32, packet: &Packet) -> u32 {
    let [high, low] = packet.source;
    if packet.is_v6() {
        is_in_v6(set_place(place, true), high, low)
    } else {
        match front::look_up(set_place(place, false), low as u32) {
            known @ (0 | 1) => known,
            front => is_in_v4(set_place(place, false), low as u32, front),
        }
    }
}

/// Returns 1 if the address is in the set, else 0. The verifier checks a global function once for all sets.
/// `front` is the answer of the set's front.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn is_in_v4(place: u32, address: u32, front: u32) -> u32 {
    bounds_up_to(place, V4(address), front != NOT_IN_FRONT) & 1
}

#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn is_in_v6(place: u32, high: u64, low: u64) -> u32 {
    bounds_up_to(place, V6([high, low]), true) & 1
}

/// Counts the set's bounds at or below the address. The address is in the set if that number is odd.
#[inline(always)]
fn bounds_up_to<A: Address>(place: u32, address: A, tests_cells: bool) -> u32 {
    let has_sets = enabled(Feature::Sets)
        || enabled(Feature::Standby)
        || enabled(Feature::Bans)
        || enabled(Feature::FailsafeSets);
    if !has_sets {
        return 0;
    }
    // A set without an address of the family has no blocks.
    let Some(blocks) = Blocks::of(place) else { return 0 };
    descend(blocks, address, tests_cells).unwrap_or(0)
}

/// Counts the bounds at or below the address. Returns `None` if a block is missing. The cells are only a shortcut to 0.
#[inline(always)]
fn descend<A: Address>(blocks: Blocks, address: A, tests_cells: bool) -> Option<u32> {
    let (head, mut node) = blocks.head()?;
    let mut level = 0;
    while level < SET_DEPTH {
        if address.is_below(node.lowest) {
            return Some(node.below);
        }
        if !address.is_below(node.highest) {
            return Some(node.below + node.bounds);
        }
        // This node has no buckets, so it uses binary search.
        if node.scale == 0 {
            return search(node.below, node.bounds, |bound| {
                address.is_at_or_above_bound(blocks, head.bounds, node.first + bound)
            });
        }

        let cell = (address.scaled_distance(node) * node.scale >> 32) as u32;
        let bucket_number = node.first + cell / SET_CELLS;
        if tests_cells && blocks.cells(head, bucket_number)? >> (cell % SET_CELLS) & 1 == 0 {
            return Some(0);
        }

        let bucket = blocks.element(head.buckets, bucket_number)?;
        let BucketHead { below, count } = A::head(bucket);
        if count != CUT_BUCKET {
            let up_to = address.bounds_at_or_below(bucket);
            // Unused bounds hold the highest address, so a lookup of that address would count them too.
            return Some(below + if up_to < count { up_to } else { count });
        }
        // In a cut bucket, `below` is the index of the child node.
        node = blocks.node(below)?;
        level += 1;
    }
    None
}

/// Returns `below` plus the number of the next `length` bounds for which `is_at_or_above` returns 1.
#[inline(always)]
fn search(below: u32, length: u32, is_at_or_above: impl Fn(u32) -> Option<u32>) -> Option<u32> {
    let mut low = 0;
    let mut length = length;
    if length == 0 {
        return Some(below);
    }
    let mut step = 0;
    while length > 1 && step < SET_SEARCH_STEPS {
        let half = length >> 1;
        low += half * is_at_or_above(low + half)?;
        length -= half;
        step += 1;
    }
    Some(below + low + is_at_or_above(low)?)
}
