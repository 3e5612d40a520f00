//! The balancer's result for a packet, packed into a word because a global function returns a number.

use sluice_abi::{NO_BACKEND, NO_TARGET};

#[derive(Clone, Copy)]
#[repr(transparent)]
pub struct Choice(pub u64);

impl Choice {
    /// The packet goes on to the node.
    pub const NONE: Choice = Choice(0);

    /// Makes every other choice differ from [`Choice::NONE`].
    const IS_MADE: u64 = 1 << 63;

    /// `slot` is the counter slot that counted the packet. `target` is a position in the plan, or `NO_BACKEND`.
    #[inline(always)]
    pub fn new(verdict: u32, slot: u32, target: u16) -> Choice {
        Choice(Choice::IS_MADE | (verdict as u8 as u64) << 32 | (slot as u16 as u64) << 16 | target as u64)
    }

    #[inline(always)]
    pub fn is_made(self) -> bool {
        self.0 != 0
    }

    #[inline(always)]
    pub fn verdict(self) -> u32 {
        (self.0 >> 32) as u8 as u32
    }

    #[inline(always)]
    pub fn slot(self) -> u32 {
        (self.0 >> 16) as u16 as u32
    }

    #[inline(always)]
    pub fn target(self) -> u32 {
        let target = self.0 as u16;
        if target == NO_BACKEND { NO_TARGET } else { target as u32 }
    }
}
