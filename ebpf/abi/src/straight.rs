//! Inlined rules for small plans. Each comparison is a constant of the program, so the loader can remove the
//! unused tests.

/// A plan's entries are inlined only if they need at most this many comparisons.
pub const MAX_STRAIGHT: usize = 32;

/// One comparison, which matches if all of its [`tests`] hold. An entry matches if any of its comparisons
/// does. Comparisons are sorted by entry.
#[repr(C)]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[cfg_attr(feature = "user", derive(bytemuck::Pod, bytemuck::Zeroable))]
pub struct Straight {
    /// Halves in host order, masked; IPv4 as `::ffff:a.b.c.d`.
    pub source: [u64; 2],
    pub source_mask: [u64; 2],
    pub destination: [u64; 2],
    pub destination_mask: [u64; 2],
    /// First and last, host byte order.
    pub source_ports: [u16; 2],
    pub destination_ports: [u16; 2],
    /// Bits of [`tests`], or 0 if the entry does not apply on this interface.
    pub tests: u16,
    pub protocol: u8,
    /// An `EntryAction` as a number, Pass or Drop.
    pub action: u8,
    pub entry: u16,
    /// The entry's counter slot; the loader sets it.
    pub slot: u16,
    /// Bitmask of the plan's sets.
    pub source_sets: u32,
    pub destination_sets: u32,
}

pub mod tests {
    /// The comparison is in use. Without other tests, it matches every packet.
    pub const APPLIES: u16 = 1;
    pub const FAMILY_V4: u16 = 1 << 1;
    pub const FAMILY_V6: u16 = 1 << 2;
    pub const SOURCE: u16 = 1 << 3;
    pub const DESTINATION: u16 = 1 << 4;
    pub const PROTOCOL: u16 = 1 << 5;
    pub const SOURCE_PORT: u16 = 1 << 6;
    pub const DESTINATION_PORT: u16 = 1 << 7;
    /// Later fragments, which have no ports, pass the port tests.
    pub const LATER: u16 = 1 << 8;
    /// Malformed packets only.
    pub const MALFORMED: u16 = 1 << 9;
    /// The address must be in at least one of the sets.
    pub const SOURCE_SETS: u16 = 1 << 10;
    pub const DESTINATION_SETS: u16 = 1 << 11;
    /// The packet must belong to one of the node's established connections.
    pub const ESTABLISHED: u16 = 1 << 12;
    /// This is no condition, but the entry's [flag](crate::entry_flags::AT_FAILSAFE).
    pub const AT_FAILSAFE: u16 = 1 << 13;
}
