//! The layout of address sets in the kernel.
//!
//! Each family of a set is stored as sorted *bounds*: the first address of each range, and the first address
//! after it. An address is in the set if the number of bounds at or below it is odd.
//!
//! To find that number, a [`SetNode`] divides the span of its bounds into *buckets* of equal width, which are
//! half full on average. A bucket takes one or two cache lines. It is divided into 32 *cells*, each with a
//! bit that is set if the cell contains an address of the set. These bits are few enough to stay in the
//! cache, and they answer most random misses. A bucket with too many bounds points to a node that divides it
//! again. A lookup therefore takes few memory accesses for any distribution of addresses.
//!
//! The data is stored in blocks. Block 0 starts with the [`SetHead`], followed by the nodes, which have the
//! same size. Then come the cell bits, the buckets, and the bounds of the nodes that use binary search.
//!
//! The kernel does not inline lookups in maps whose sizes differ, so each block costs a helper call. A
//! set can therefore also have a *front*: a copy of its first blocks in a map of one of two fixed sizes. The fast path
//! answers most lookups from it without a call.

/// Maximum number of sets that a node's filters use. Each is one bit of a word.
pub const MAX_SETS: usize = 32;
/// Number of set slots on a node, enough for the current and the previous plan. A slot holds both families.
pub const SET_PLACES: u32 = 2 * MAX_SETS as u32;
/// Bytes of a block, the value of a set's map.
pub const SET_BLOCK: usize = 4096;
/// Bytes of a front. It holds a whole set of about 13,000 addresses, and the cells of about 220,000.
pub const SET_FRONT: usize = 256 << 10;
/// Bytes of the front of a larger set. It holds the cells of about 1,700,000 prefixes.
pub const SET_LARGE_FRONT: usize = 2 << 20;
/// The answer for a set without a front. The final answers are 0 and 1.
pub const NO_FRONT: u32 = 2;
/// The answer of a front that has found the address's cell set, and lacks its bucket.
pub const NOT_IN_FRONT: u32 = 3;
/// Maximum number of nodes that a lookup visits. A node at the last level uses binary search.
pub const SET_DEPTH: u32 = 8;
/// Binary search steps that the largest possible set needs.
pub const SET_SEARCH_STEPS: u32 = 22;
/// Cells in a bucket.
pub const SET_CELLS: u32 = u32::BITS;

/// Returns the index in the map `SETS` for a slot's IPv4 or IPv6 addresses.
#[inline(always)]
pub const fn set_place(place: u32, is_v6: bool) -> u32 {
    2 * place + is_v6 as u32
}

/// The first block of each part of a set. The struct is padded to the size of a node.
#[repr(C)]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[cfg_attr(feature = "user", derive(bytemuck::Pod, bytemuck::Zeroable))]
pub struct SetHead {
    pub cells: u32,
    pub buckets: u32,
    pub bounds: u32,
    pub reserved: [u32; 13],
}

/// Node `i` is element `i + 1` of the blocks, and node 0 is the root. The cell of an address is `((address -
/// lowest) >> shift) * scale >> 32`, and its bucket is `cell / 32`.
#[repr(C)]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[cfg_attr(feature = "user", derive(bytemuck::Pod, bytemuck::Zeroable))]
pub struct SetNode {
    /// The node's first and last bound, as high and low half in host order. An IPv4 address is the low half.
    pub lowest: [u64; 2],
    pub highest: [u64; 2],
    /// 0 if the node has no buckets and uses binary search.
    pub scale: u64,
    /// Reduces `address - lowest` to at most 32 bits.
    pub shift: u32,
    /// Index of the node's first bucket, or of its first bound if it uses binary search.
    pub first: u32,
    /// Number of the set's bounds below `lowest`.
    pub below: u32,
    /// Number of bounds in this node.
    pub bounds: u32,
    pub reserved: [u32; 2],
}

/// The `count` of a bucket that a child node divides. The bucket's `below` is then the index of that node.
pub const CUT_BUCKET: u32 = u32::MAX;

/// Fills one cache line. Unused bounds hold the highest address.
#[repr(C)]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[cfg_attr(feature = "user", derive(bytemuck::Pod, bytemuck::Zeroable))]
pub struct BucketV4 {
    pub bounds: [u32; 14],
    /// Number of the set's bounds below this bucket.
    pub below: u32,
    /// Number of bounds in this bucket, or [`CUT_BUCKET`].
    pub count: u32,
}

/// Like [`BucketV4`], but fills two cache lines.
#[repr(C)]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[cfg_attr(feature = "user", derive(bytemuck::Pod, bytemuck::Zeroable))]
pub struct BucketV6 {
    /// High and low half.
    pub bounds: [[u64; 2]; 7],
    pub below: u32,
    pub count: u32,
    pub reserved: [u32; 2],
}
