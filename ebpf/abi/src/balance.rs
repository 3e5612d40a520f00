//! The balancer image: all tables of the load balancers in one immutable map value.
//!
//! ```text
//! Image -> AddressEntry (VIP) -> Service (port) -> ring slot -> Target (backend and next hop)
//! ```
//!
//! References are byte offsets from the start of the image. The agent replaces the whole image with one map update, so a backend
//! change is atomic and loads no program.

use crate::Address;

/// Maximum number of balancers in one plan.
pub const MAX_BALANCERS: usize = 4096;
/// Maximum number of ring slots of all VIPs on one node. Each takes 4 bytes.
pub const MAX_RING_SLOTS: usize = 1 << 22;
/// Maximum number of ports and port ranges of one VIP, a power of two.
pub const MAX_SERVICES: usize = 64;
/// Padding after the last offset that `Config::image_mask` allows, so that any element at that offset is
/// inside the map value.
pub const IMAGE_SLACK: u32 = 64;
/// Ends a list of target numbers.
pub const NO_BACKEND: u16 = u16::MAX;

/// The start of the image.
#[repr(C)]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[cfg_attr(feature = "user", derive(bytemuck::Pod, bytemuck::Zeroable))]
pub struct ImageHeader {
    pub vips: AddressTable,
    /// The addresses at the ends of tunnels.
    pub peers: AddressTable,
    /// See [`Diverted::cookie`](crate::Diverted::cookie).
    pub cookie: u64,
    /// A bit for each hash of a VIP's last four bytes. The fast path passes a packet whose bit is clear without running the balancer.
    pub vip_filter: [u64; 32],
    /// The [`proxy`](crate::proxy) flags that the node's pongs carry.
    pub proxies: u64,
    /// A hash of the image, by which the program notices a change.
    pub version: u64,
}

impl ImageHeader {
    /// Returns the number of an address's bit in [`ImageHeader::vip_filter`]. `end` has its last four bytes, the last one highest.
    pub const fn filter_bit(end: u32) -> u32 {
        // This is a Fibonacci hash of 11 bits, because the filter has 2,048 bits.
        end.wrapping_mul(0x9e37_79b1) >> 21
    }

    pub fn add_to_filter(&mut self, [.., a, b, c, d]: Address) {
        let bit = ImageHeader::filter_bit(u32::from_le_bytes([a, b, c, d]));
        self.vip_filter[bit as usize / 64] |= 1 << (bit % 64);
    }
}

/// A cuckoo hash table of [`AddressEntry`].
#[repr(C)]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[cfg_attr(feature = "user", derive(bytemuck::Pod, bytemuck::Zeroable))]
pub struct AddressTable {
    /// An odd multiplier.
    pub seed: u64,
    pub offset: u32,
    /// The number of entries, a power of two, less one.
    pub mask: u32,
}

impl AddressTable {
    /// Returns the two positions that may hold an address, which is given as its halves in host order.
    #[inline(always)]
    pub fn positions(&self, [high, low]: [u64; 2]) -> [u32; 2] {
        let folded = high.wrapping_mul(self.seed).rotate_left(32) ^ low;
        let hash = (folded ^ folded >> 32).wrapping_mul(self.seed);
        // Each position comes from its own 20 bits of the hash.
        [(hash >> 44) as u32 & self.mask, (hash >> 24) as u32 & self.mask]
    }
}

#[repr(C)]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[cfg_attr(feature = "user", derive(bytemuck::Pod, bytemuck::Zeroable))]
pub struct AddressEntry {
    /// High and low half in host order; IPv4 as `::ffff:a.b.c.d`.
    pub address: [u64; 2],
    /// Bits of [`role`]. An empty entry has none.
    pub roles: u32,
    /// Offset of a VIP's [`Service`]s, which are sorted.
    pub services: u32,
    /// The number of services, padded to a power of two by repeating the last one.
    pub service_count: u32,
    /// Counter slot for the packets to a VIP that match no port.
    pub slot: u32,
}

/// The roles that an address or a port can have on this node.
pub mod role {
    /// A VIP or port that this interface balances.
    pub const BALANCED: u32 = 1;
    /// A VIP for which this node can act as a backend.
    pub const SERVED: u32 = 2;
    /// An address of a node that may send tunnel packets.
    pub const BALANCER: u32 = 4;
    /// An address of a backend, which may return tunnel packets.
    pub const BACKEND: u32 = 8;
    /// An address of this node at which tunnels end.
    pub const OWN: u32 = 16;
    /// A port that hashes only the client's address.
    pub const AFFINITY: u32 = 32;
    /// A port at which a search for a flow cannot be complete, because a backend may hold connections and cannot be asked.
    pub const INCOMPLETE: u32 = 64;
    /// A port at which a client's new flows stay on the backend that has [served it](crate::clients), even if its slot has moved.
    pub const FOLLOWS_CLIENTS: u32 = 128;
    /// A port whose searches ask a slot's backends from the oldest to the first. A change then keeps their order, so that an outdated
    /// claim of the new first backend moves no flow. The price is a detour for that backend's own flows.
    pub const EARLIER_FIRST: u32 = 256;
}

/// One port or port range of a VIP.
#[repr(C)]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[cfg_attr(feature = "user", derive(bytemuck::Pod, bytemuck::Zeroable))]
pub struct Service {
    /// `protocol << 16 | first port`.
    pub first: u32,
    /// The number of ports, less one.
    pub span: u16,
    /// Counter slot for packets without a backend, or too long for the tunnel.
    pub slot: u16,
    /// Bits of [`role`].
    pub roles: u32,
    /// Offset of the ring, an array of [`Slot`].
    pub ring: u32,
    /// The number of slots, a power of two, less one.
    pub mask: u32,
    /// Offset of `u64`s with four target numbers each. The lowest takes the packets that no backend claims. The others are asked
    /// after the slot's own target, up to the first [`NO_BACKEND`].
    pub previous: u32,
    /// Offset of the [`Target`]s.
    pub targets: u32,
    /// Offset of the [list](crate::search) of all backends to ask, or 0.
    pub holders: u32,
}

/// One slot of a ring. It is **unsettled** while other backends than its first target may still have flows in it.
///
/// The low 16 bits hold the first target, the next 15 bits the [position](Slot::position), and the highest bit a flag.
#[repr(transparent)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "user", derive(bytemuck::Pod, bytemuck::Zeroable))]
pub struct Slot(u32);

impl Slot {
    pub const MAX_POSITION: u16 = 0x7fff;
    const SUBSTITUTE: u32 = 1 << 31;

    pub const fn settled(target: u16) -> Slot {
        Slot(target as u32)
    }

    /// `position` is 1 to [`Slot::MAX_POSITION`].
    pub const fn unsettled(first: u16, position: u16, has_substitute: bool) -> Slot {
        let flag = if has_substitute { Slot::SUBSTITUTE } else { 0 };
        Slot(flag | (position as u32) << 16 | first as u32)
    }

    /// Returns the number of the target that gets the slot's new flows, or [`NO_BACKEND`].
    #[inline(always)]
    pub const fn first(self) -> u16 {
        self.0 as u16
    }

    #[inline(always)]
    pub const fn is_settled(self) -> bool {
        self.0 >> 16 == 0
    }

    /// Returns the position of an unsettled slot's list in [`Service::previous`].
    #[inline(always)]
    pub const fn position(self) -> u32 {
        self.0 >> 16 & Slot::MAX_POSITION as u32
    }

    /// Whether the first target runs Sluice and does not own the slot, so that its flows there are [strays](crate::strays).
    #[inline(always)]
    pub const fn has_substitute(self) -> bool {
        self.0 & Slot::SUBSTITUTE != 0
    }
}

/// One backend of one service.
#[repr(C)]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[cfg_attr(feature = "user", derive(bytemuck::Pod, bytemuck::Zeroable))]
pub struct Target {
    /// The destination of the outer header.
    pub address: Address,
    pub hop: NextHop,
    /// Bits of [`target`].
    pub flags: u32,
    pub slot: u16,
    /// Position among the targets of the whole plan.
    pub index: u16,
}

pub mod target {
    /// The outer header is IPv6.
    pub const IPV6: u32 = 1;
    /// A UDP header follows the outer header.
    pub const GUE: u32 = 2;
    /// The backend returns the packets of flows that it does not have.
    pub const RETURNS: u32 = 4;
    /// The backend takes new connections, so a SYN asks it whether it knows the client.
    pub const KEEPS_CLIENTS: u32 = 8;
}

impl Target {
    /// Returns the bytes that the tunnel adds to a packet.
    #[inline(always)]
    pub fn overhead(&self) -> u32 {
        const { assert!(target::IPV6 == 1 && target::GUE == 2) };
        // The flags serve as factors, which avoids branches. IPv6 adds 20 bytes to IPv4's header, and GUE adds 8.
        20 + (self.flags & target::IPV6) * 20 + (self.flags & target::GUE) * 4
    }
}

/// The next hop towards a backend.
#[repr(C)]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[cfg_attr(feature = "user", derive(bytemuck::Pod, bytemuck::Zeroable))]
pub struct NextHop {
    /// Source of the outer header: this node's address towards the backend.
    pub source: Address,
    pub destination_mac: [u8; 6],
    pub source_mac: [u8; 6],
    /// The egress interface. For a VLAN device, this is its parent.
    pub ifindex: u32,
    /// Largest IP packet in bytes that fits the next hop, outer header included.
    pub mtu: u16,
    /// A [`HopState`] as a number.
    pub state: u8,
    pub reserved: u8,
    /// The VLAN tag of the outer frame in wire order (protocol, then id), or 0 if it is untagged.
    pub tag: u32,
}

#[repr(u8)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HopState {
    Unresolved = 0,
    Resolved = 1,
    /// The backend is this node, so packets go to its own stack.
    Local = 2,
}

const _: () = assert!(size_of::<Target>() <= IMAGE_SLACK as usize);
