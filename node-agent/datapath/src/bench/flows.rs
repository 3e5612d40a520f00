//! Describes how a wrapper restores and varies the frames of a measurement.

/// Bytes of a frame that a wrapper restores. The program under test must not change any others.
pub const RESTORED: usize = 64;
/// The minimum frame length. A wrapper keeps its flow counter after the restored bytes.
pub const SHORTEST: usize = RESTORED + 8;

/// The flows that a measurement's frames belong to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Flows {
    One,
    /// Each run has a different IPv4 source address and source port. The frame must have no VLAN tags or IP
    /// options.
    Many,
    /// Like `Many`, with unicast sources that also differ from those of earlier runs. The frame may be IPv6.
    Forged,
    /// Each run has a random unicast source and random sequence numbers. The checksums of IPv4 and TCP stay valid if the frame has
    /// zeros in those fields, in the IPv4 identification and in the urgent pointer.
    Valid,
    /// Each run has a random IPv4 source address, so addresses also repeat by chance. TCP gets a random sequence number.
    Random {
        seed: u64,
        /// Otherwise the source port is random too.
        keeps_port: bool,
    },
    /// An attacker's choice. The frame may be IPv6, and may have VLAN tags, IPv4 options or extension headers.
    Chosen {
        /// This many bytes at the end of the source address are random: 0, 1, 2 or 4. So is the sequence number.
        source_bytes: usize,
        /// Otherwise the source port is random too.
        keeps_port: bool,
        /// Each packet is sent twice.
        is_repeated: bool,
    },
    /// Each run picks one of these flows pseudo-randomly. The frame must be as for `Many`.
    Some(Vec<Flow>),
    /// Each run picks one of these IPv6 source addresses pseudo-randomly.
    SomeV6(Vec<[u8; 16]>),
}

/// The fields that a wrapper writes into a frame.
#[repr(C)]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, bytemuck::Pod, bytemuck::Zeroable)]
pub struct Flow {
    pub source: [u8; 4],
    /// Both ports are in network byte order.
    pub source_port: [u8; 2],
    pub destination_port: [u8; 2],
}
