//! The list of all backends that may hold a port's connections. A balancer asks them after those that a slot names.
//!
//! The list is an array of `u64`. A [`Header`] comes first. The entries follow in ascending order, and then copies of [`END`].

/// A slot names this many backends to ask.
pub const NAMED: usize = 4;
/// Each CPU starts searches for this many asks per second, which bounds the work that forged packets cause.
pub const ASKS_PER_SECOND: u64 = 200_000;
/// The burst allows a whole search of the longest list.
pub const BURST: u64 = 1 << MAX_BITS;
pub const END: u64 = u64::MAX >> 1;
/// The list's span is at most this power of two.
pub const MAX_BITS: u32 = 13;
/// 2^64 divided by the golden ratio, as in Fibonacci hashing.
const MULTIPLIER: u64 = 0x9e37_79b9_7f4a_7c15;

/// The number of [marks](mark_position).
pub const MARKS: u32 = 1 << 12;

/// Returns the position of a flow's mark, which holds the version of the image in which its last search began.
///
/// `source` is the last word of the client's address. Flows that share a mark can hide a change of the image from each other.
#[inline(always)]
pub const fn mark_position(source: u64, source_port: u32) -> u32 {
    ((source ^ source_port as u64).wrapping_mul(MULTIPLIER) >> (u64::BITS - MARKS.ilog2())) as u32
}

/// The first element of the list. It packs the span (32 bits), the count (16 bits) and this node's target (16 bits), from the highest bit.
#[derive(Clone, Copy)]
pub struct Header(pub u64);

impl Header {
    /// `own` is the target that is this node, or [`NO_BACKEND`](crate::NO_BACKEND). It has no entry.
    pub const fn new(count: u16, own: u16) -> Header {
        let span = (count as u64 + 1).next_power_of_two();
        Header(span << 32 | (count as u64) << 16 | own as u64)
    }

    #[inline(always)]
    pub const fn own(self) -> u16 {
        self.0 as u16
    }

    #[inline(always)]
    pub const fn count(self) -> u16 {
        (self.0 >> 16) as u16
    }

    /// The array has one element more than this power of two.
    #[inline(always)]
    pub const fn span(self) -> u32 {
        (self.0 >> 32) as u32
    }
}

/// Returns a backend's entry: a hash of the two words of its address, above its target number.
#[inline(always)]
pub const fn entry([first, second]: [u64; 2], number: u16) -> u64 {
    let folded = first.wrapping_mul(MULTIPLIER).rotate_left(32) ^ second;
    // The hash has 47 bits, so that no entry is above `END`.
    let hash = folded.wrapping_mul(MULTIPLIER) >> 17;
    hash << 16 | number as u64
}
