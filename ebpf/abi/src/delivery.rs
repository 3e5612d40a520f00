//! Records of the packets that the balancer delivers to its own node. They replace conntrack where a CNI translates VIPs in eBPF.

use crate::Address;

/// A full table evicts the slot that has been quiet for the longest time.
pub const MAX_ACTIVE_SLOTS: u32 = 1 << 17;
/// A SYN's record only has to last until the SYN-ACK leaves.
pub const MAX_VIP_SYNS: u32 = 1 << 14;
/// A slot's value is the time of its last packet on the monotonic clock, in units of 2^30 ns.
pub const DELIVERY_TIME_SHIFT: u32 = 30;

/// One ring slot of one port or port range of a VIP.
#[repr(C)]
#[derive(Clone, Copy, Debug)]
#[cfg_attr(feature = "user", derive(bytemuck::Pod, bytemuck::Zeroable))]
pub struct SlotOfVip {
    pub vip: Address,
    /// `protocol << 16 | first port`.
    pub service: u32,
    pub slot: u32,
}

/// The client's end of a TCP connection, which a Service proxy never translates on the wire. Its value is the VIP.
#[repr(C)]
#[derive(Clone, Copy, Debug)]
pub struct ClientEnd {
    pub address: Address,
    pub port: u64,
}
