//! Gives every sampled IP packet the same form: an Ethernet frame without MPLS labels.

use std::borrow::Cow;

use crate::sample::{Header, Layer};

const ETHERNET_HEADER: usize = 14;
const VLAN_TAGS: [u16; 3] = [0x8100, 0x88a8, 0x9100];
const IP: [u16; 2] = [0x0800, 0x86dd];
const MPLS: [u16; 2] = [0x8847, 0x8848];
const LABEL: usize = 4;

impl<'a> Header<'a> {
    /// Returns the start of the frame and its whole length, or `None` if it carries no IP packet.
    pub fn to_ip_frame(&self) -> Option<(Cow<'a, [u8]>, u32)> {
        let network = match self.first_layer {
            Layer::Ip => 0,
            Layer::Mpls => behind_labels(self.bytes, 0)?,
            Layer::Ethernet => {
                let ether_type = |at: usize| Some(u16::from_be_bytes(*self.bytes.get(at..)?.first_chunk()?));
                let at = [12, 16, 20]
                    .into_iter()
                    .find(|at| ether_type(*at).is_none_or(|tag| !VLAN_TAGS.contains(&tag)))?;
                if IP.contains(&ether_type(at)?) {
                    return Some((self.bytes.into(), self.frame_length));
                }
                MPLS.contains(&ether_type(at)?).then(|| behind_labels(self.bytes, at + 2))??
            }
        };
        // MPLS does not name what it carries, so the IP version decides.
        let packet = self.bytes.get(network..)?;
        let ether_type =
            IP[[4, 6].iter().position(|version| packet.first().map(|byte| byte >> 4) == Some(*version))?];
        let length = self.frame_length.saturating_sub(network as u32).saturating_add(ETHERNET_HEADER as u32);
        Some(([&[0; 12][..], &ether_type.to_be_bytes(), packet].concat().into(), length))
    }
}

/// Returns the offset behind the label stack that starts at `start`.
fn behind_labels(bytes: &[u8], start: usize) -> Option<usize> {
    let bottom = bytes.get(start..)?.chunks_exact(LABEL).position(|label| label[2] & 1 == 1)?;
    Some(start + (bottom + 1) * LABEL)
}
