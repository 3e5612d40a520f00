//! Compares IPv4 and IPv6 addresses with the bounds of a set.

use sluice_abi::{BucketV4, BucketV6, SetNode};

use super::blocks::Blocks;
use crate::barrier::opaque;
use crate::branchless::{borrow, flag, starts_at_or_below};

/// The fields that the buckets of both families have.
pub struct BucketHead {
    /// The number of the set's bounds below the bucket.
    pub below: u32,
    /// The number of bounds in the bucket, or `CUT_BUCKET`.
    pub count: u32,
}

pub trait Address: Copy {
    type Bound: Copy;
    type Bucket;

    fn is_below(self, bound: [u64; 2]) -> bool;

    /// Returns `(self - node.lowest) >> node.shift`. The address must not be below `node.lowest`.
    fn scaled_distance(self, node: &SetNode) -> u64;

    /// Returns 1 if the address is at or above the bound, else 0, without a branch.
    fn is_not_below(self, bound: Self::Bound) -> u32;

    fn head(bucket: *const Self::Bucket) -> BucketHead;

    /// Counts the bucket's bounds that are at or below the address. There is no branch to mispredict, so the CPU can work on the
    /// next packets while it waits for the bucket.
    fn bounds_at_or_below(self, bucket: *const Self::Bucket) -> u32;

    /// Applies [`Address::is_not_below`] to a bound of the array that starts at block `first`.
    #[inline(always)]
    fn is_at_or_above_bound(self, blocks: Blocks, first: u32, bound: u32) -> Option<u32> {
        // SAFETY: the element is within a block.
        blocks.element(first, bound).map(|bound| self.is_not_below(unsafe { *bound }))
    }
}

#[derive(Clone, Copy)]
pub struct V4(pub u32);

impl Address for V4 {
    type Bound = u32;
    type Bucket = BucketV4;

    #[inline(always)]
    fn is_below(self, bound: [u64; 2]) -> bool {
        (self.0 as u64) < bound[1]
    }

    #[inline(always)]
    fn scaled_distance(self, node: &SetNode) -> u64 {
        self.0 as u64 - node.lowest[1]
    }

    #[inline(always)]
    fn is_not_below(self, bound: u32) -> u32 {
        starts_at_or_below(bound as u64, self.0 as u64)
    }

    /// Bounds 2, 5, 8 and 11 separate five pairs of bounds. Four comparisons find the pair, and two more the place within it.
    #[inline(always)]
    fn bounds_at_or_below(self, bucket: *const BucketV4) -> u32 {
        // This returns 1 if the bound at the index is above the address.
        // SAFETY: the bucket is in a block, and no index below exceeds 13.
        let above = |index: u64| unsafe {
            let bound = *(&raw const (*bucket).bounds).cast::<u32>().add(index as usize);
            opaque((self.0 as u64).wrapping_sub(bound as u64)) >> 63
        };
        let separators_above = above(2) + above(5) + above(8) + above(11);
        let pair = 3 * opaque(4 - separators_above);
        flag(pair + 2 - above(pair) - above(pair + 1))
    }

    #[inline(always)]
    fn head(bucket: *const BucketV4) -> BucketHead {
        // SAFETY: the bucket is in a block.
        unsafe { BucketHead { below: (*bucket).below, count: (*bucket).count } }
    }
}

/// High and low half.
#[derive(Clone, Copy)]
pub struct V6(pub [u64; 2]);

impl Address for V6 {
    type Bound = [u64; 2];
    type Bucket = BucketV6;

    #[inline(always)]
    fn is_below(self, bound: [u64; 2]) -> bool {
        self.is_not_below(bound) == 0
    }

    #[inline(always)]
    fn scaled_distance(self, node: &SetNode) -> u64 {
        let [high, low] = self.0;
        let borrowed = borrow(low, node.lowest[1], 0);
        let distance_high = high.wrapping_sub(node.lowest[0]).wrapping_sub(borrowed);
        let distance_low = low.wrapping_sub(node.lowest[1]);
        // A shift by 64 has no effect, so the high half is shifted left in two steps.
        let shift = node.shift & 63;
        if node.shift >= u64::BITS {
            distance_high >> shift
        } else {
            distance_high << 1 << (63 - shift) | distance_low >> shift
        }
    }

    #[inline(always)]
    fn is_not_below(self, [high, low]: [u64; 2]) -> u32 {
        let borrowed = borrow(self.0[1], low, 0);
        flag(borrow(self.0[0], high, borrowed) ^ 1)
    }

    #[inline(always)]
    fn bounds_at_or_below(self, bucket: *const BucketV6) -> u32 {
        // SAFETY: the bucket is in a block.
        let bounds = unsafe { &(*bucket).bounds };
        let above = |[high, low]: &[u64; 2]| borrow(self.0[0], *high, borrow(self.0[1], *low, 0));
        bounds.len() as u32 - flag(bounds.iter().map(above).sum())
    }

    #[inline(always)]
    fn head(bucket: *const BucketV6) -> BucketHead {
        // SAFETY: the bucket is in a block.
        unsafe { BucketHead { below: (*bucket).below, count: (*bucket).count } }
    }
}
