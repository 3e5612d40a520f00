//! Packets as a capture stores them, and as Ethernet frames.

use std::time::Duration;

/// The longest IP packet with an Ethernet header and two VLAN tags.
const MAX_FRAME_BYTES: usize = (1 << 16) + 22;

/// A packet with the header of its link type.
pub(crate) struct Packet {
    pub link_type: u16,
    pub data: Vec<u8>,
    /// The length before the snap length cut it.
    pub length: u32,
    pub time: Duration,
}

/// An Ethernet frame.
#[derive(Debug)]
pub struct Frame {
    /// Has the frame's original length. Bytes that were not captured are zero.
    pub bytes: Vec<u8>,
    pub captured: usize,
    /// The time since the Unix epoch.
    pub time: Duration,
}

impl Frame {
    /// Wraps a frame that was built and not captured.
    pub fn whole(bytes: Vec<u8>) -> Frame {
        Frame { captured: bytes.len(), bytes, time: Duration::ZERO }
    }

    /// Pads `data` to its original length, so that length matches and byte rates stay correct.
    pub fn new(data: &[u8], original_length: u32, time: Duration) -> Frame {
        let padded_length = (original_length as usize).min(MAX_FRAME_BYTES);
        let mut bytes = data.to_vec();
        if bytes.len() < padded_length {
            bytes.resize(padded_length, 0);
        }
        Frame { bytes, captured: data.len(), time }
    }

    /// Whether any of the first `end` bytes were not captured.
    pub fn is_cut(&self, end: usize) -> bool {
        self.captured < self.bytes.len().min(end)
    }
}
