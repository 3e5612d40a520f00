//! The rule classifier's tables.
//!
//! All filters of a node are flattened into one ordered list of entries. A filter has entries for established
//! connections, for its rules, for malformed packets and for its default action. The classifier looks a
//! packet up once per dimension (kind, protocol, source …). Each lookup returns a [`Row`], a bitmap of the
//! entries that accept the packet's value. The AND of the rows gives the matching entries, and its lowest bit
//! is the first match. Plans with more entries than a row has bits also use decision trees; see `large.rs`.

/// 64-bit words of a row.
pub const WORDS: usize = 16;
/// Bits in a row. A plan with up to this many entries has one bit per entry. Larger plans use decision trees;
/// see [`crate::leaf`].
pub const MAX_BITS: usize = WORDS * 64;
/// Maximum number of entries on one node: 10,000 rules, plus three entries for each of 64 filters.
pub const MAX_ENTRIES: usize = 10_240;

/// Entries that one value of a dimension satisfies; entry `i` is bit `i % 64` of word `i / 64`.
pub type Row = [u64; WORDS];

/// Offset, within a dimension's special rows, of the row for packets that lack the field.
pub const ABSENT: u32 = 0;
/// Offset of the row for later fragments, whose field is in the first fragment.
pub const LATER: u32 = 1;

/// Values of the kind dimension: family × fragment × malformed, `0..KINDS`.
pub mod kind {
    /// No intact IP header.
    pub const FAMILY_NONE: u32 = 0;
    pub const FAMILY_V4: u32 = 1;
    pub const FAMILY_V6: u32 = 2;
    /// Not a fragment. This includes IPv6 atomic fragments (RFC 6946).
    pub const WHOLE: u32 = 0;
    pub const FIRST: u32 = 1;
    /// First fragment without its whole layer-4 header (RFC 1858).
    pub const FIRST_TINY: u32 = 2;
    pub const LATER: u32 = 3;
    /// Later fragment at offset 1 (8 bytes), which could overwrite the header.
    pub const LATER_TINY: u32 = 4;
    const FAMILIES: u32 = 3;
    const FRAGMENTS: u32 = 5;
    /// Each combination is either well-formed or malformed.
    pub const KINDS: u32 = FAMILIES * FRAGMENTS * 2;

    #[inline(always)]
    pub const fn of(family: u32, fragment: u32, malformed: bool) -> u32 {
        (family * FRAGMENTS + fragment) * 2 + malformed as u32
    }
}

/// One interval of a 32-bit dimension: values from `start` up to the next element's start.
/// Elements are sorted, the first starts at 0, and IPv4 addresses are compared as host-order numbers.
#[repr(C)]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[cfg_attr(feature = "user", derive(bytemuck::Pod, bytemuck::Zeroable))]
pub struct Bound32 {
    pub start: u32,
    /// Index into the rows.
    pub row: u32,
}

/// One interval of a dimension of up to 63 bits.
#[repr(C)]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[cfg_attr(feature = "user", derive(bytemuck::Pod, bytemuck::Zeroable))]
pub struct Bound64 {
    pub start: u64,
    pub row: u32,
    pub reserved: u32,
}

/// One interval of the IPv6 address space; `high` and `low` are the host-order halves of its first address.
#[repr(C)]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[cfg_attr(feature = "user", derive(bytemuck::Pod, bytemuck::Zeroable))]
pub struct Bound128 {
    pub high: u64,
    pub low: u64,
    pub row: u32,
    pub reserved: u32,
}

/// The action and the origin of an entry.
#[repr(C)]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[cfg_attr(feature = "user", derive(bytemuck::Pod, bytemuck::Zeroable))]
pub struct Entry {
    /// An [`EntryAction`] as a number.
    pub action: u8,
    /// Bits of [`entry_flags`].
    pub flags: u8,
    /// First entry of the next filter. Evaluation continues there after Next or an audited filter.
    pub next_filter: u16,
    /// Position of the filter in the plan.
    pub filter: u16,
    /// Position of the rule in its filter, or [`DEFAULT_ENTRY`], [`MALFORMED_ENTRY`] or [`ESTABLISHED_ENTRY`].
    pub rule: u16,
    /// Index of the action's parameters in the limits, marks, redirects or shapes. For the other actions it is 0,
    /// or [`reject::SETTING`](crate::reject::SETTING).
    pub setting: u16,
    /// The entry's counter slot; the loader sets it.
    pub slot: u16,
}

/// [`Entry::rule`] of a filter's default action.
pub const DEFAULT_ENTRY: u16 = u16::MAX;
/// [`Entry::rule`] of a filter's action for malformed packets that none of its rules decided.
pub const MALFORMED_ENTRY: u16 = u16::MAX - 1;
/// [`Entry::rule`] of the entry that matches the node's established connections.
pub const ESTABLISHED_ENTRY: u16 = u16::MAX - 2;

#[repr(u8)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EntryAction {
    Pass = 0,
    Drop = 1,
    /// Skip the rest of this filter.
    Next = 2,
    /// Continue with the next entry.
    Count = 3,
    /// Drop the packet if it exceeds the rate of [`Entry::setting`]. Otherwise continue with the next entry.
    RateLimit = 4,
    /// Apply the mark of [`Entry::setting`], and continue with the next entry.
    Mark = 5,
    /// Send the packet to the target of [`Entry::setting`].
    Redirect = 6,
    /// Choose the class of [`Entry::setting`] unless the packet has one, and continue with the next entry.
    Shape = 7,
    /// Choose the packet for the SYN challenge unless an earlier entry has, and continue with the next entry.
    Challenge = 8,
}

impl EntryAction {
    /// Decodes [`Entry::action`].
    pub fn from_number(number: u8) -> Option<EntryAction> {
        use EntryAction::*;
        [Pass, Drop, Next, Count, RateLimit, Mark, Redirect, Shape, Challenge]
            .into_iter()
            .find(|action| *action as u8 == number)
    }
}

pub mod entry_flags {
    /// The rule is in Audit mode. After a match, evaluation continues with the next entry.
    pub const AUDIT_RULE: u8 = 1;
    /// The filter is in Audit mode. Where it would decide, evaluation continues with the next filter.
    pub const AUDIT_FILTER: u8 = 2;
    /// For a later fragment the action is Drop (`laterFragments: Drop` of a rule with layer-4 fields).
    pub const DROP_LATER: u8 = 4;
    /// The entry matches only if its match programs also do. Otherwise evaluation continues with the next entry.
    pub const CHECKED: u8 = 8;
    /// A mitigation's entry that is safe only where the packet's flow is known. It spares the packets that go on to another node.
    pub const NEEDS_FLOW: u8 = 16;
    /// The entry matches only a packet of a flow that the node has not sent on.
    pub const UNREQUESTED: u8 = 32;
    /// The same, unless the packet is admitted as a retry.
    pub const UNKNOWN: u8 = 64;
    pub const CONNECTION: u8 = UNREQUESTED | UNKNOWN;
    /// The entry also applies at the failsafe's ports, because its rule names the peer or the port.
    pub const AT_FAILSAFE: u8 = 128;
}
