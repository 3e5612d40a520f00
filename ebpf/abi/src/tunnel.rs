//! The tunnel protocol between balancers and backends, and the packets that the program hands to the agent.

use crate::{Address, Target};

/// The UDP port of GUE (variant 1: the inner packet directly follows the UDP header).
pub const GUE_PORT: u16 = 6080;
/// GUE source ports start here. The bits below come from the flow's hash.
pub const FIRST_GUE_SOURCE_PORT: u16 = 0xc000;

/// A signal in the outer header: the identification field of IPv4, or the low 16 bits of the IPv6 flow label. Signals add no
/// bytes, and a backend without an agent ignores them. Nodes exchange them, so the values are part of the protocol.
pub mod signal {
    pub const NONE: u32 = 0;
    /// To a backend: return the packet unless it belongs to one of your flows or opens a TCP connection.
    pub const ASK: u32 = 0x5c10;
    /// To a balancer: the flow is not the sender's, so ask the next backend.
    pub const RETURNED: u32 = 0x5c11;
    /// To a backend: return the packet at once.
    pub const PING: u32 = 0x5c12;
    /// The answer to [`PING`].
    pub const PONG: u32 = 0x5c13;
    /// To a backend: keep the packet, but send no reset, because a backend that was not asked may have the connection.
    pub const QUIET: u32 = 0x5c20;
    /// To a backend: return the SYN unless you have [served its client](crate::clients). [`QUIET`] has no other meaning for a SYN,
    /// and a backend that lacks this one keeps the packet.
    pub const ASK_CLIENT: u32 = QUIET;
    /// A flag beside [`ASK`] or [`QUIET`]: the slot is not yours, so a flow that you keep is a [stray](crate::strays). Only the outer
    /// TTL or hop limit carries it.
    pub const STRAY: u32 = 1 << 16;
    /// The TCP window of a [`PING`] that asks for a SYN-ACK from the VIP, outside the tunnel.
    pub const WANTS_REPLY: u16 = 0x5c14;
    /// The high bits of a flow label that holds a signal. Other flow labels have this bit clear.
    pub const LABEL: u32 = 0x8_0000;

    #[inline(always)]
    pub const fn is_signal(value: u32) -> bool {
        // `ASK`, `RETURNED`, `PING` and `PONG` differ only in their lowest two bits.
        value & !3 == ASK || value == QUIET
    }

    /// Returns the TTL of an outer IPv4 header. The TTL carries [`ASK`], [`RETURNED`] and [`QUIET`] a second time, because a host that
    /// merges packets and splits them again changes the identification. [`STRAY`] lowers the TTL by 32.
    #[inline(always)]
    pub const fn time_to_live(signal: u32) -> u32 {
        let full = match without_flag(signal) {
            ASK => 255,
            RETURNED => 192,
            QUIET => 128,
            _ => 64,
        };
        // The division moves the flag to the lowest bit, which avoids a branch.
        let is_stray = (signal & STRAY) / STRAY;
        full - is_stray * 32
    }

    /// Returns the hop limit of an outer IPv6 header.
    #[inline(always)]
    pub const fn hop_limit(signal: u32) -> u32 {
        if signal & STRAY == 0 { 64 } else { time_to_live(signal) }
    }

    /// Returns [`STRAY`] if the outer TTL or hop limit has that flag, after fewer than 31 hops. Otherwise it returns 0.
    #[inline(always)]
    pub const fn flag_of(time_to_live: u32) -> u32 {
        // With the flag, `ASK` starts at 223 and `QUIET` at 96.
        if matches!(time_to_live, 193..=223 | 65..=96) { STRAY } else { 0 }
    }

    #[inline(always)]
    pub const fn without_flag(signal: u32) -> u32 {
        signal & !STRAY
    }

    /// Returns the signal that the TTL of an outer IPv4 header carries after fewer than 63 hops, or else the identification field.
    #[inline(always)]
    pub const fn of_ipv4(identification: u32, time_to_live: u32) -> u32 {
        match time_to_live {
            193.. => ASK,
            129.. => RETURNED,
            65.. => QUIET,
            _ => identification,
        }
    }

    /// Whether a backend sends this signal to a balancer.
    #[inline(always)]
    pub const fn is_answer(value: u32) -> bool {
        value == RETURNED || value == PONG
    }
}

/// The Service proxies that work on a backend. A pong carries these flags in the acknowledgment number of the returned SYN. Nodes
/// exchange them, so the values are part of the protocol.
pub mod proxy {
    pub const KUBE_PROXY: u16 = 1;
    pub const CILIUM: u16 = 2;
    /// The agent's first checks have ended, so a proxy without its flag does not work.
    pub const CHECKED: u16 = 0x8000;

    /// Appends the complement, which keeps the checksums valid.
    #[inline(always)]
    pub const fn encode(flags: u16) -> u32 {
        (flags as u32) << 16 | !flags as u32
    }

    /// Returns `None` if the low half is not the complement of the high half.
    pub const fn decode(acknowledgment: u32) -> Option<u16> {
        let flags = (acknowledgment >> 16) as u16;
        if encode(flags) == acknowledgment { Some(flags) } else { None }
    }
}

/// Health checks use the local ports from here to 65535, above Linux's default ephemeral range.
pub const FIRST_PROBE_PORT: u16 = 0xf000;

/// A running health check, whose replies the program hands to the agent.
#[repr(C)]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "user", derive(bytemuck::Pod, bytemuck::Zeroable))]
pub struct ProbeKey {
    pub vip: Address,
    pub local: Address,
    /// The local port.
    pub port: u64,
}

/// The EtherType under which the agent receives health check replies (IEEE 802 local experimental 1). An IP packet follows.
pub const PROBE_ETHER_TYPE: u16 = 0x88b5;
/// The EtherType under which the agent receives packets to fragment (local experimental 2). [`Diverted`] follows.
pub const FRAGMENT_ETHER_TYPE: u16 = 0x88b6;

/// Precedes an IPv4 packet that is too large for the tunnel and may be fragmented. XDP cannot make two packets out of one.
#[repr(C)]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[cfg_attr(feature = "user", derive(bytemuck::Pod, bytemuck::Zeroable))]
pub struct Diverted {
    /// A secret of the node. It proves that the program wrote this header, and not a sender on the network.
    pub cookie: u64,
    pub signal: u32,
    /// The low bits of the flow's hash.
    pub entropy: u32,
    pub target: Target,
}

/// A segment that must not cause a reset (`ebpf/src/balance/claims.rs`).
#[repr(C)]
#[derive(Clone, Copy, Debug)]
pub struct Claim {
    /// The hash of the flow whose entry has kept the segment, or 0.
    pub key: u64,
    pub acknowledgment: u32,
    pub time: u32,
}

/// The client's end of a TCP connection, which a Service proxy never translates on the wire. Its value is the VIP.
#[repr(C)]
#[derive(Clone, Copy, Debug)]
pub struct ClientEnd {
    pub address: Address,
    pub port: u64,
}

/// The capacities of the balancer's maps. Those of arrays must be powers of two.
pub const MAX_CONNECTIONS: u32 = 1 << 17;
pub const MAX_CLAIMS: u32 = 1 << 14;
pub const MAX_FRAGMENTED: u32 = 1 << 14;
pub const MAX_PROBES: u32 = 1 << 14;
/// A SYN's record only has to last until the SYN-ACK leaves.
pub const MAX_VIP_SYNS: u32 = 1 << 14;
