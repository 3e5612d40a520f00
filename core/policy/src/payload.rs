//! Payload matches: an offset, a mask and a value.

use serde::{Deserialize, Serialize};

const TCP_WINDOW_OFFSET: u16 = 14;
const IPV4_ID_OFFSET: u16 = 4;

/// Matches if the packet's bytes at the offset equal `value` under `mask`. A packet that is too short does not match.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct PayloadMatch {
    pub from: Layer,
    /// In bytes, from the start of the layer.
    pub offset: u16,
    /// 1 to 16 bytes, with no bits outside the mask.
    pub value: Vec<u8>,
    /// Has the same length as `value`.
    pub mask: Vec<u8>,
}

/// The origin of a payload offset. All layers except `L2` end with the IP packet, so they exclude frame padding.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Layer {
    /// The start of the frame.
    L2,
    /// After the VLAN tags.
    L3,
    /// After the IP header and any IPv6 extension headers.
    L4,
    /// After a complete TCP, UDP, UDP-Lite, SCTP, DCCP, ICMP or ICMPv6 header (8 bytes for ICMP). For other protocols, the same
    /// as `L4`.
    Payload,
}

impl Layer {
    /// Whether the layer is missing from non-first fragments.
    pub fn is_layer4(self) -> bool {
        matches!(self, Layer::L4 | Layer::Payload)
    }
}

impl PayloadMatch {
    /// Returns the entry for `tcpWindow`. The rule must match only TCP.
    pub fn tcp_window(window: u16) -> PayloadMatch {
        PayloadMatch::word(Layer::L4, TCP_WINDOW_OFFSET, window)
    }

    /// Returns the entry for `ipId`. The rule must match only IPv4.
    pub fn ip_id(id: u16) -> PayloadMatch {
        PayloadMatch::word(Layer::L3, IPV4_ID_OFFSET, id)
    }

    fn word(from: Layer, offset: u16, value: u16) -> PayloadMatch {
        PayloadMatch { from, offset, value: value.to_be_bytes().to_vec(), mask: vec![0xff; 2] }
    }
}
