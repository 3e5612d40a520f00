//! Looks an address up in a set's front. The fast path needs no call for that.

use sluice_abi::{
    BucketV4, CUT_BUCKET, NO_FRONT, NOT_IN_FRONT, SET_BLOCK, SET_CELLS, SET_FRONT, SET_LARGE_FRONT, SetHead,
    SetNode,
};

use super::address::{Address, BucketHead, V4, V6};
use crate::barrier::opaque;
use crate::maps::{LARGE_FRONTS, SET_FRONTS, SETS};

/// The answer for an address that is not in the set.
const NOT_IN_SET: u32 = 0;

/// Returns 1 if the address is in the set at this index of the maps, 0 if not, or else [`NO_FRONT`] or [`NOT_IN_FRONT`].
#[inline(always)]
pub fn look_up(element: u32, address: u32) -> u32 {
    if let Some(front) = SET_FRONTS.get(element).and_then(|front| front.get_ptr(0)) {
        return search::<SET_FRONT>(front.cast(), V4(address));
    }
    match LARGE_FRONTS.get(element).and_then(|front| front.get_ptr(0)) {
        Some(front) => search::<SET_LARGE_FRONT>(front.cast(), V4(address)),
        None if SETS.get(element).is_some() => NO_FRONT,
        None => NOT_IN_SET,
    }
}

/// Returns false if the IPv6 address is certainly not in the set. The buckets are not worth their code, and the blocks answer for them.
#[inline(always)]
pub fn may_contain(element: u32, address: [u64; 2]) -> bool {
    match SET_FRONTS.get(element).and_then(|front| front.get_ptr(0)) {
        Some(front) => find_bucket::<SET_FRONT>(front.cast(), V6(address)) != Err(NOT_IN_SET),
        None => SETS.get(element).is_some(),
    }
}

/// Returns the offset of an IPv4 address's bucket, or the answer if it needs none. A set has a front only if all of its cells fit.
#[inline(always)]
fn find_bucket<const SIZE: usize>(front: *const u8, address: impl Address) -> Result<u64, u32> {
    // SAFETY: the front begins with the head and the first node, and is immutable.
    let head = unsafe { &*front.cast::<SetHead>() };
    // SAFETY: as above.
    let node = unsafe { &*front.add(size_of::<SetHead>()).cast::<SetNode>() };
    if address.is_below(node.lowest) {
        return Err(NOT_IN_SET);
    }
    if !address.is_below(node.highest) {
        // All bounds are at or below the address, so it is in the set if their number is odd.
        return Err(node.bounds & 1);
    }

    let cell = address.scaled_distance(node) * node.scale >> 32;
    let number = cell / SET_CELLS as u64;
    // SAFETY: `element` stays within the front.
    let cells = unsafe { *element::<u32, SIZE>(front, offset::<u32>(head.cells, number)) };
    if cells >> (cell % SET_CELLS as u64) & 1 == 0 {
        Err(NOT_IN_SET)
    } else {
        Ok(offset::<BucketV4>(head.buckets, number))
    }
}

/// Returns the result of [`look_up`] from this front. It searches only the root node.
#[inline(always)]
fn search<const SIZE: usize>(front: *const u8, address: V4) -> u32 {
    let offset = match find_bucket::<SIZE>(front, address) {
        Ok(offset) => offset,
        Err(answer) => return answer,
    };
    // A large front has too few of the buckets to be worth the code.
    if SIZE == SET_LARGE_FRONT || offset >= SIZE as u64 {
        return NOT_IN_FRONT;
    }
    let bucket = element::<_, SIZE>(front, offset);
    let BucketHead { below, count } = V4::head(bucket);
    if count == CUT_BUCKET {
        return NOT_IN_FRONT;
    }
    let bounds_up_to_address = below + address.bounds_at_or_below(bucket).min(count);
    bounds_up_to_address & 1
}

#[inline(always)]
fn offset<T>(first_block: u32, number: u64) -> u64 {
    first_block as u64 * SET_BLOCK as u64 + number * size_of::<T>() as u64
}

/// The mask proves to the verifier that the element is inside the front.
#[inline(always)]
fn element<T, const SIZE: usize>(front: *const u8, offset: u64) -> *const T {
    front.wrapping_add(opaque(offset) as usize & (SIZE - size_of::<T>())).cast()
}
