//! Gives every sampled IP packet the same form: an Ethernet frame without MPLS labels.

use std::borrow::Cow;

use crate::sample::{Header, Layer};

const ETHERNET_HEADER: usize = 14;
const VLAN_TAGS: [u16; 3] = [0x8100, 0x88a8, 0x9100];
const MAC_ADDRESSES: usize = 12;
/// The offsets of the EtherType behind no, one and two VLAN tags.
const ETHER_TYPE_OFFSETS: [usize; 3] = [12, 16, 20];
const IPV4: u16 = 0x0800;
const IPV6: u16 = 0x86dd;
const MPLS: [u16; 2] = [0x8847, 0x8848];
const LABEL: usize = 4;

impl<'a> Header<'a> {
    /// Returns the start of the frame and its whole length, or `None` if it carries no IP packet.
    pub fn to_ip_frame(&self) -> Option<(Cow<'a, [u8]>, u32)> {
        let network = match self.first_layer {
            Layer::Ip => 0,
            Layer::Mpls => behind_labels(self.bytes, 0)?,
            Layer::Ethernet => match inner_ether_type(self.bytes)? {
                (IPV4 | IPV6, _) => return Some((self.bytes.into(), self.frame_length)),
                (ether_type, payload) if MPLS.contains(&ether_type) => behind_labels(self.bytes, payload)?,
                _ => return None,
            },
        };
        // MPLS does not name what it carries, so the IP version decides.
        let packet = self.bytes.get(network..)?;
        let ether_type = match packet.first()? >> 4 {
            4 => IPV4,
            6 => IPV6,
            _ => return None,
        };
        let frame = [&[0; MAC_ADDRESSES][..], &ether_type.to_be_bytes(), packet].concat();
        let length = self.frame_length.saturating_sub(network as u32).saturating_add(ETHERNET_HEADER as u32);
        Some((frame.into(), length))
    }
}

/// Returns the EtherType behind the VLAN tags, and the offset of its payload.
fn inner_ether_type(frame: &[u8]) -> Option<(u16, usize)> {
    for offset in ETHER_TYPE_OFFSETS {
        let ether_type = u16::from_be_bytes(*frame.get(offset..)?.first_chunk()?);
        if !VLAN_TAGS.contains(&ether_type) {
            return Some((ether_type, offset + 2));
        }
    }
    None
}

/// Returns the offset behind the label stack that starts at `start`.
fn behind_labels(bytes: &[u8], start: usize) -> Option<usize> {
    let is_bottom_of_stack = |label: &[u8; LABEL]| label[2] & 1 == 1;
    let (labels, _) = bytes.get(start..)?.as_chunks::<LABEL>();
    let bottom = labels.iter().position(is_bottom_of_stack)?;
    Some(start + (bottom + 1) * LABEL)
}
