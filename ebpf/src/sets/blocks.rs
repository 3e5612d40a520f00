//! Access to the blocks of a set. They are immutable, because the agent builds new blocks when a set changes.

use sluice_abi::{SET_BLOCK, SetHead, SetNode};

use crate::maps::{SETS, SetBlocks};

#[derive(Clone, Copy)]
pub struct Blocks(&'static SetBlocks);

impl Blocks {
    /// Returns `None` if there is no such set.
    #[inline(always)]
    pub fn of(element: u32) -> Option<Blocks> {
        SETS.get(element).map(Blocks)
    }

    /// Returns the head and the root node, which follows it.
    #[inline(always)]
    pub fn head<'a>(self) -> Option<(&'a SetHead, &'a SetNode)> {
        let head = self.element::<SetHead>(0, 0)?;
        // SAFETY: block 0 begins with these two values and is immutable.
        Some(unsafe { (&*head, &*head.add(1).cast()) })
    }

    #[inline(always)]
    pub fn node<'a>(self, node: u32) -> Option<&'a SetNode> {
        // Element 0 is the head.
        // SAFETY: the node is within a block, which is immutable.
        self.element::<SetNode>(0, node + 1).map(|node| unsafe { &*node })
    }

    /// The bits of a bucket's cells.
    #[inline(always)]
    pub fn cells(self, head: &SetHead, bucket: u32) -> Option<u32> {
        // SAFETY: the element is within a block.
        self.element::<u32>(head.cells, bucket).map(|cells| unsafe { *cells })
    }

    /// Returns an element of the array that starts at block `first`.
    #[inline(always)]
    pub fn element<T>(self, first: u32, number: u32) -> Option<*const T> {
        let per_block = const { (SET_BLOCK / size_of::<T>()) as u32 };
        let block = self.0.get_ptr(first + number / per_block)?.cast::<T>();
        // SAFETY: the element is within the block.
        Some(unsafe { block.add((number % per_block) as usize) })
    }
}
