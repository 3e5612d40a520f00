//! Payload matches, which compare bytes at fixed offsets.

use sluice_policy::{Layer, PayloadMatch};

use crate::packet::Packet;

/// `accepts_later_fragments` is the result for a later fragment that lacks the pattern's layer.
pub fn holds(wanted: &PayloadMatch, packet: &Packet, accepts_later_fragments: bool) -> bool {
    if wanted.from.is_layer4() && packet.is_later_fragment() {
        return accepts_later_fragments;
    }
    let Some(bytes) = packet.bytes_at(wanted) else { return false };
    let masked = bytes.iter().zip(&wanted.mask).map(|(byte, mask)| byte & mask);
    masked.eq(wanted.value.iter().copied())
}

impl Packet<'_> {
    /// Returns the bytes that the pattern compares, or `None` if the packet lacks any of them.
    pub fn bytes_at(&self, wanted: &PayloadMatch) -> Option<&[u8]> {
        let layer = self.frame.get(..self.end_of(wanted.from)?)?.get(self.start_of(wanted.from)?..)?;
        layer.get(wanted.offset.into()..)?.get(..wanted.value.len())
    }

    /// Returns the frame offset at which the pattern ends, which may be past the packet's end.
    pub fn payload_end(&self, wanted: &PayloadMatch) -> usize {
        self.start_of(wanted.from).map_or(0, |start| start + usize::from(wanted.offset) + wanted.value.len())
    }

    fn start_of(&self, layer: Layer) -> Option<usize> {
        match layer {
            Layer::L2 => Some(0),
            Layer::L3 => self.layers.network,
            Layer::L4 => self.layers.transport,
            Layer::Payload => self.layers.payload,
        }
    }

    fn end_of(&self, layer: Layer) -> Option<usize> {
        if layer == Layer::L2 { Some(self.frame.len()) } else { self.layers.end }
    }
}
