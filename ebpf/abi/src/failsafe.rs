//! The failsafe's data. It identifies traffic that rules must not drop by this node's addresses and by exact
//! remote endpoints.

use crate::Address;

pub const MAX_FAILSAFE_PORTS: usize = 8;
/// Maximum number of source prefixes of all failsafe ports together.
pub const MAX_FAILSAFE_SOURCES: usize = 32;
/// Hashed token buckets, one per source. The map has twice as many: the second half is for test runs.
pub const FAILSAFE_BUCKETS: u32 = 4096;

/// The token buckets of the sources that share a hash value.
#[repr(C)]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[cfg_attr(feature = "user", derive(bytemuck::Pod, bytemuck::Zeroable))]
pub struct Bucket {
    /// The time at which the bucket is full again, in ns of CLOCK_MONOTONIC. This is the "theoretical arrival
    /// time" of the generic cell rate algorithm (ITU-T I.371). It is one word, so that CPUs can share it
    /// without a lock.
    pub full_at: u64,
}

/// A local port that stays reachable at this node's own addresses.
#[repr(C)]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[cfg_attr(feature = "user", derive(bytemuck::Pod, bytemuck::Zeroable))]
pub struct FailsafePort {
    /// Host byte order; 0 = unused.
    pub port: u16,
    /// 6 TCP, 17 UDP.
    pub protocol: u8,
    pub reserved: u8,
}

/// A source prefix that may reach a failsafe port with restricted sources.
#[repr(C)]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[cfg_attr(feature = "user", derive(bytemuck::Pod, bytemuck::Zeroable))]
pub struct FailsafeSource {
    /// High and low half in host order; IPv4 as `::ffff:a.b.c.d`.
    pub address: [u64; 2],
    pub mask: [u64; 2],
    /// One of `kind::FAMILY_*`.
    pub family: u32,
    /// The bit of one of the failsafe ports, by its index; 0 = unused.
    pub ports: u32,
}

/// Bits of [`Config::failsafe_disabled`](crate::Config::failsafe_disabled), one for each built-in exception.
pub mod exempt {
    pub const ARP: u64 = 1;
    pub const EAPOL: u64 = 1 << 1;
    pub const LACP: u64 = 1 << 2;
    pub const LLDP: u64 = 1 << 3;
    pub const STP: u64 = 1 << 4;
    pub const ISIS: u64 = 1 << 5;
    pub const NDP: u64 = 1 << 6;
    pub const MLD: u64 = 1 << 7;
    pub const IGMP: u64 = 1 << 8;
    pub const DHCP: u64 = 1 << 9;
    pub const BFD: u64 = 1 << 10;
    pub const VRRP: u64 = 1 << 11;
    pub const OSPF: u64 = 1 << 12;
    pub const CONTROL_REPLIES: u64 = 1 << 13;
}

/// Ports that the failsafe inspects in every configuration: DHCP, DHCPv6 (RFC 8415) and BFD (RFC 5881).
pub const PROTOCOL_PORTS: [u16; 5] = [67, 68, 546, 547, 3784];

/// The type and the code of ICMP's "fragmentation needed", and of ICMPv6's "packet too big".
pub const TOO_BIG_V4: u16 = 0x0304;
pub const TOO_BIG_V6: u16 = 0x0200;

/// Returns a port's bit in [`crate::Config::failsafe_filter`] (destination ports) and in the map `PEER_PORTS`
/// (source ports of control peers). The failsafe skips a port whose bit is clear.
#[inline(always)]
pub const fn failsafe_bit(port: u32) -> u64 {
    1 << (port & 63)
}

/// Maximum number of node addresses, and of control peers.
pub const MAX_NODE_SET: u32 = 1024;

/// Key of the set of this node's addresses, excluding VIPs.
#[repr(C)]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
#[cfg_attr(feature = "user", derive(bytemuck::Pod, bytemuck::Zeroable))]
pub struct NodeAddress {
    pub address: Address,
}

/// Key of the set of remote control-plane endpoints (operator, API server, configured BGP peers).
#[repr(C)]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
#[cfg_attr(feature = "user", derive(bytemuck::Pod, bytemuck::Zeroable))]
pub struct ControlPeer {
    pub address: Address,
    /// The remote's TCP port, host byte order.
    pub port: u16,
    pub reserved: [u8; 2],
}
