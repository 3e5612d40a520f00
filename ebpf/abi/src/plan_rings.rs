//! The balancer tables as plans encode them. Stored plans contain these layouts, and the agent builds the image from them.

use crate::Address;

#[repr(C)]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
#[cfg_attr(feature = "user", derive(bytemuck::Pod, bytemuck::Zeroable))]
pub struct VipKey {
    pub address: Address,
    /// The port, or the first port of a range, in host byte order.
    pub port: u16,
    /// 6 TCP, 17 UDP.
    pub protocol: u8,
    pub reserved: u8,
}

#[repr(C)]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[cfg_attr(feature = "user", derive(bytemuck::Pod, bytemuck::Zeroable))]
pub struct Vip {
    /// First slot of this VIP's ring in the ring table.
    pub ring: u32,
    /// The number of slots, a power of two, less one.
    pub mask: u32,
    /// Position of the balancer in the plan.
    pub balancer: u32,
    /// Position of this VIP among those of the whole plan.
    pub slot: u32,
}

/// A ring slot without a backend, or a trace without one.
pub const NO_TARGET: u32 = u32::MAX;
