//! The tables of the decision-tree classifier, for plans with more entries than a row has bits.
//!
//! *Bits.* With [`Feature::Large`](crate::Feature::Large), bits no longer map directly to entries. The first
//! [`Config::wide_words`](crate::Config::wide_words) words hold the **wide** entries, in order. An entry is
//! wide if it matches on no address, protocol or port (defaults, malformed packets, ICMP …), or if no tree
//! can separate it from the others. The remaining words hold **columns**. A column is one distinct
//! combination of the other fields (TCP flags, fragment kind …) among a filter's **narrow** entries, which are all that are not wide.
//! `BITS` maps each bit to its entry and filter, so that interface masks still work. Rows are looked up as in a small
//! plan.
//!
//! *Records.* A narrow entry has one [`Record`] for each combination of its addresses, protocols and
//! ports. A record matches if each of its intervals contains the packet's value and its column's bit is set.
//!
//! *Trees.* Each family has up to [`TREES`] trees. A record's most selective field chooses its tree, because
//! a record that is wide in the field that the tree cuts would be copied into every leaf. A [`Node`] cuts one
//! [`word`] of the packet into slices of 2^shift values, starting at `low`. Values outside the slices go to
//! the last child. A child is a node's index or a [`leaf`], which refers to at most [`MAX_LEAF`] records in
//! entry order. Equal leaves, child lists and nodes are stored once. A path has at most [`MAX_DEPTH`] nodes.
//!
//! ```text
//! ROOTS[family][tree] -> NODES[n] -> CHILDREN[children + min((word - low) >> shift, last)] -> … -> RECORDS[start..]
//! ```
//!
//! *First match at or after an entry.* The candidates are the first wide bit at or after `RANKS[entry]`, and
//! the first such matching record in each tree's leaf. The lowest entry wins.
//!
//! An absent port has a value above 65535, so it matches only through the wildcards in [`record_flags`].
//! Packets without an IP header skip the trees, because no narrow entry can match them.

/// Trees of one address family.
pub const TREES: usize = 4;
/// Maximum number of nodes on the path to a leaf.
pub const MAX_DEPTH: u32 = 8;
/// Maximum number of records in a leaf.
pub const MAX_LEAF: u32 = 32;
/// Maximum number of records in all leaves of one family.
pub const MAX_RECORDS: usize = 1 << 18;
/// Maximum total length of all child lists.
pub const MAX_CHILDREN: usize = 1 << 21;
/// Maximum number of slices of a node. One more child takes the values outside them.
pub const MAX_SLICES: u64 = u16::MAX as u64;

/// The tree roots of a family in `Config::roots`.
pub mod family {
    pub const V4: usize = 0;
    pub const V6: usize = 1;
    pub const COUNT: usize = 2;
}

/// The packet fields that a node can cut. An address has two halves, and an IPv4 address is the low half of
/// its IPv6-mapped form.
pub mod word {
    pub const SOURCE_HIGH: usize = 0;
    pub const SOURCE_LOW: usize = 1;
    pub const DESTINATION_HIGH: usize = 2;
    pub const DESTINATION_LOW: usize = 3;
    pub const PROTOCOL: usize = 4;
    pub const SOURCE_PORT: usize = 5;
    pub const DESTINATION_PORT: usize = 6;
    pub const COUNT: usize = 7;
}

#[repr(C)]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "user", derive(bytemuck::Pod, bytemuck::Zeroable))]
pub struct Node {
    /// First value of the first slice.
    pub low: u64,
    /// First child.
    pub children: u32,
    /// The child for values outside every slice; equals the number of slices.
    pub last: u16,
    /// One of [`word`].
    pub word: u8,
    /// log2 of a slice's width.
    pub shift: u8,
}

/// The encoding of a child that is a leaf. Any other child is the index of a node.
pub mod leaf {
    pub const LEAF: u32 = 1 << 31;
    pub const EMPTY: u32 = LEAF;
    const COUNT_AT: u32 = 25;
    const START: u32 = (1 << COUNT_AT) - 1;

    const _: () = assert!(super::MAX_LEAF < 1 << (31 - COUNT_AT) && super::MAX_RECORDS <= START as usize);

    #[inline(always)]
    pub const fn of(start: u32, count: u32) -> u32 {
        LEAF | (count << COUNT_AT) | start
    }

    #[inline(always)]
    pub const fn is(child: u32) -> bool {
        child & LEAF != 0
    }

    #[inline(always)]
    pub const fn start(child: u32) -> u32 {
        child & START
    }

    #[inline(always)]
    pub const fn count(child: u32) -> u32 {
        (child >> COUNT_AT) & ((LEAF >> COUNT_AT) - 1)
    }
}

/// A record's action and its conditions other than addresses. In a plan with only terminal actions, a match
/// needs no further table. Ranges are inclusive.
#[repr(C)]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "user", derive(bytemuck::Pod, bytemuck::Zeroable))]
pub struct Record {
    pub entry: u16,
    /// Bit of its column in the rows.
    pub column: u16,
    /// The entry's counter slot; the loader sets it.
    pub slot: u16,
    pub protocol: u8,
    /// Bits of [`record_flags`].
    pub flags: u8,
    pub first_source_port: u16,
    pub last_source_port: u16,
    pub first_destination_port: u16,
    pub last_destination_port: u16,
}

/// A record's wildcards and its action.
pub mod record_flags {
    /// Matches any protocol, including an unknown one.
    pub const ANY_PROTOCOL: u8 = 1;
    /// Matches any source port, and packets without one.
    pub const ANY_SOURCE_PORT: u8 = 2;
    pub const ANY_DESTINATION_PORT: u8 = 4;
    /// Later fragments, which have no ports, satisfy the port ranges.
    pub const LATER: u8 = 8;
    /// The action is Drop. Without this flag it is Pass or a non-terminal action.
    pub const DROPS: u8 = 16;
    /// For a later fragment the action is Drop.
    pub const DROPS_LATER: u8 = 32;
}

const _: () = assert!(crate::MAX_SLOTS <= u16::MAX as u32);

/// Address ranges are inclusive and in host byte order.
#[repr(C)]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "user", derive(bytemuck::Pod, bytemuck::Zeroable))]
pub struct RecordV4 {
    pub record: Record,
    pub first_source: u32,
    pub last_source: u32,
    pub first_destination: u32,
    pub last_destination: u32,
}

/// Each half of an address has its own inclusive range, which can express any prefix.
#[repr(C)]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "user", derive(bytemuck::Pod, bytemuck::Zeroable))]
pub struct RecordV6 {
    pub record: Record,
    /// High half, low half.
    pub first_source: [u64; 2],
    pub last_source: [u64; 2],
    pub first_destination: [u64; 2],
    pub last_destination: [u64; 2],
}

/// The entry and filter to which a bit of the rows belongs.
#[repr(C)]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[cfg_attr(feature = "user", derive(bytemuck::Pod, bytemuck::Zeroable))]
pub struct Bit {
    /// The wide entry, or [`NO_ENTRY`].
    pub entry: u16,
    /// Position of the filter in the plan, or [`NO_FILTER`].
    pub filter: u16,
}

/// Stands for no entry. It is the [`Bit::entry`] of a column, and of a bit between the wide entries and the columns.
pub const NO_ENTRY: u16 = u16::MAX;
/// [`Bit::filter`] of a bit between the wide entries and the columns.
pub const NO_FILTER: u16 = u16::MAX;
