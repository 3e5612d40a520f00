//! The kinds of packets, which differ in the headers that they have.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PacketKind {
    /// A frame without an intact IP header.
    NoIp,
    /// A whole IPv4 packet or a first fragment.
    V4,
    V6,
    /// A later IPv4 fragment, which has no transport header.
    LaterV4,
    LaterV6,
}

impl PacketKind {
    pub const ALL: [PacketKind; 5] =
        [PacketKind::NoIp, PacketKind::V4, PacketKind::V6, PacketKind::LaterV4, PacketKind::LaterV6];
    pub const WITHOUT_LATER_FRAGMENTS: [PacketKind; 3] = [PacketKind::NoIp, PacketKind::V4, PacketKind::V6];

    pub fn is_v4(self) -> bool {
        matches!(self, PacketKind::V4 | PacketKind::LaterV4)
    }

    pub fn is_v6(self) -> bool {
        matches!(self, PacketKind::V6 | PacketKind::LaterV6)
    }

    pub fn is_later_fragment(self) -> bool {
        matches!(self, PacketKind::LaterV4 | PacketKind::LaterV6)
    }
}
