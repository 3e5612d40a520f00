//! Packet capture. Its code and maps are part of a program only while a capture runs.

use crate::count::MAX_SLOTS;

/// Maximum number of bytes captured from a packet.
pub const MAX_SNAP_LENGTH: u32 = 16_384;
/// Maximum number of packets that a node captures per second.
pub const MAX_CAPTURE_RATE: u32 = 100_000;
/// Bytes of the ring that carries captured packets to the agent.
pub const CAPTURE_RING: u32 = 4 << 20;
/// Words of [`CaptureSettings::slots`].
pub const CAPTURE_SLOT_WORDS: usize = MAX_SLOTS.div_ceil(64) as usize;

/// Indexes of the capture's per-CPU counters.
pub mod capture_count {
    /// Packets that found the ring full.
    pub const LOST: u32 = 0;
    /// Packets beyond the capture's rate.
    pub const SUPPRESSED: u32 = 1;
    pub const COUNT: u32 = 2;
}

/// Values of [`CapturedHeader::hook`].
pub mod capture_hook {
    pub const XDP: u8 = 0;
    pub const TC_INGRESS: u8 = 1;
    pub const TC_EGRESS: u8 = 2;
}

/// Times are in nanoseconds of CLOCK_MONOTONIC.
#[repr(C)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "user", derive(bytemuck::Pod, bytemuck::Zeroable))]
pub struct CaptureSettings {
    /// When the capture ends, or 0. The program clears it after that time, so a capture ends even if its agent has died.
    pub until: u64,
    /// Time to refill one token, which allows one packet.
    pub interval: u64,
    /// Time in which an empty bucket fills.
    pub burst: u64,
    pub snap_length: u32,
    /// A bit for each XDP action that is captured.
    pub verdicts: u16,
    /// 1 if only the packets of `slots` are captured.
    pub has_slots: u16,
    /// A bit for each counter slot.
    pub slots: [u64; CAPTURE_SLOT_WORDS],
}

impl CaptureSettings {
    pub const OFF: CaptureSettings = CaptureSettings {
        until: 0,
        interval: 0,
        burst: 0,
        snap_length: 0,
        verdicts: 0,
        has_slots: 0,
        slots: [0; CAPTURE_SLOT_WORDS],
    };
}

/// The start of an element of the ring. The packet's bytes follow.
#[repr(C)]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[cfg_attr(feature = "user", derive(bytemuck::Pod, bytemuck::Zeroable))]
pub struct CapturedHeader {
    pub time: u64,
    /// Counter slot of the rule, VIP or backend that decided, or [`NO_SLOT`](crate::NO_SLOT).
    pub slot: u32,
    /// Counter slot of the first rule in Audit mode that would have dropped the packet, or [`NO_SLOT`](crate::NO_SLOT).
    pub audited_slot: u32,
    /// Index of the interface.
    pub interface: u32,
    /// Frame length.
    pub length: u32,
    /// A [`Stage`](crate::Stage) as a number.
    pub stage: u8,
    /// An XDP action.
    pub verdict: u8,
    /// One of [`capture_hook`].
    pub hook: u8,
    pub reserved: [u8; 5],
}
