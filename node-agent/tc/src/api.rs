//! The settings and counters of flower filters and shaping classes.

/// The major number of the root qdisc. A packet selects a class with the priority `HANDLE << 16 | minor`.
pub const HANDLE: u16 = 0x51ce;
/// The smallest queue of a class. It holds one GSO packet with the headers of all its segments.
pub const MIN_QUEUE_BYTES: u32 = 72 << 10;

/// The place where flower filters run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Placement {
    /// Only in the NIC (`skip_sw`).
    Hardware,
    /// Only in the kernel (`skip_hw`), for tests.
    Software,
}

/// The traffic that a flower filter has matched since it was installed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counters {
    pub packets: u64,
    pub bytes: u64,
}

/// A queue that sends at a fixed rate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ShapeClass {
    /// Unique on the interface, and not 0.
    pub minor: u16,
    /// Counts Ethernet frames from the MAC addresses on, without the checksum. It must not be 0.
    pub bytes_per_second: u64,
    /// Smaller values count as [`MIN_QUEUE_BYTES`].
    pub queue_bytes: u32,
}
