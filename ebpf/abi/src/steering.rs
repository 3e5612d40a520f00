//! The actions Redirect and Shape.

/// Maximum number of Redirect rules on one node.
pub const MAX_REDIRECTS: usize = 256;
/// Maximum number of AF_XDP sockets registered on one node.
pub const MAX_SOCKETS: u32 = 4096;
pub const MAX_TARGETS: u32 = MAX_SOCKETS + MAX_REDIRECTS as u32;

/// The handle of Sluice's HTB qdisc. A Shape entry selects the class `Entry::setting + 1`.
pub const SHAPER_HANDLE: u16 = 0x51ce;

/// The settings of one Redirect rule.
#[repr(C)]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[cfg_attr(feature = "user", derive(bytemuck::Pod, bytemuck::Zeroable))]
pub struct Redirect {
    /// A hash of the target's kind and name.
    pub target: u64,
    pub is_socket: u32,
    pub fallback_drops: u32,
}

/// A key of the node's targets. The value is an interface index, or a position in the map of sockets.
#[repr(C)]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
#[cfg_attr(feature = "user", derive(bytemuck::Pod, bytemuck::Zeroable))]
pub struct TargetKey {
    pub target: u64,
    /// The interface on which the packet arrives.
    pub ingress: u32,
    /// The receive queue for a socket, and [`ANY_QUEUE`] for an interface.
    pub queue: u32,
}

pub const ANY_QUEUE: u32 = u32::MAX;
