//! The samples that Sluice writes or reads, and their numbers on the wire.

pub(crate) const VERSION: u32 = 5;
/// Ethernet's frame check sequence. sFlow counts it in the frame length, and XDP does not see it.
pub(crate) const FCS: u32 = 4;

/// The kinds of address by which a sender identifies itself.
pub(crate) mod address_type {
    pub const UNKNOWN: u32 = 0;
    pub const IPV4: u32 = 1;
    pub const IPV6: u32 = 2;
}

/// Sample and record formats of the standard enterprise, 0.
pub(crate) mod format {
    pub const FLOW: u32 = 1;
    pub const COUNTERS: u32 = 2;
    pub const EXPANDED_FLOW: u32 = 3;
    pub const DISCARD: u32 = 5;

    pub const RAW_HEADER: u32 = 1;
    pub const ACL: u32 = 1037;

    pub const INTERFACE_COUNTERS: u32 = 1;
    pub const PORT_NAME: u32 = 1005;
}

/// Values of sFlow's `header_protocol`.
mod header_protocol {
    pub const ETHERNET: u32 = 1;
    pub const IPV4: u32 = 11;
    pub const IPV6: u32 = 12;
    pub const MPLS: u32 = 13;
}

/// Why a packet was discarded.
pub mod discard_reason {
    pub const UNKNOWN: u32 = 256;
    pub const ACL: u32 = 258;
    pub const RATE_LIMIT: u32 = 261;
}

/// What a sampled header starts with.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Layer {
    Ethernet,
    Ip,
    Mpls,
}

impl Layer {
    /// Takes a value of sFlow's `header_protocol`.
    pub(crate) fn from_wire(protocol: u32) -> Option<Layer> {
        match protocol {
            header_protocol::ETHERNET => Some(Layer::Ethernet),
            header_protocol::IPV4 | header_protocol::IPV6 => Some(Layer::Ip),
            header_protocol::MPLS => Some(Layer::Mpls),
            _ => None,
        }
    }
}

/// The start of a sampled frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Header<'a> {
    pub first_layer: Layer,
    pub bytes: &'a [u8],
    /// Length of the whole frame, without the FCS.
    pub frame_length: u32,
    /// The rule that decided the packet.
    pub acl: Option<&'a str>,
}

impl<'a> Header<'a> {
    pub fn ethernet(bytes: &'a [u8], frame_length: u32, acl: Option<&'a str>) -> Header<'a> {
        Header { first_layer: Layer::Ethernet, bytes, frame_length, acl }
    }

    /// Returns its value of sFlow's `header_protocol`.
    pub(crate) fn protocol(&self) -> u32 {
        match self.first_layer {
            Layer::Ethernet => header_protocol::ETHERNET,
            Layer::Ip if self.bytes.first().is_some_and(|byte| byte >> 4 == 6) => header_protocol::IPV6,
            Layer::Ip => header_protocol::IPV4,
            Layer::Mpls => header_protocol::MPLS,
        }
    }
}

/// Where a sampled packet went.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Output {
    /// To the device's own network stack.
    Local,
    /// Out of the interface with this index; 0 if it is unknown or there are several.
    Interface(u32),
    /// With a [`discard_reason`].
    Discarded(u32),
}

impl Output {
    const LOCAL: u32 = 0x3fff_ffff;
    /// The formats of an output.
    const INTERFACE: u32 = 0;
    const DISCARDED: u32 = 1;
    /// A compact sample has the format in the highest two bits of one word, and the value in the others.
    pub(crate) const FORMAT_SHIFT: u32 = 30;
    pub(crate) const VALUE_MASK: u32 = (1 << Output::FORMAT_SHIFT) - 1;

    /// Returns the format and the value.
    pub(crate) fn to_wire(self) -> (u32, u32) {
        match self {
            Output::Local => (Output::INTERFACE, Output::LOCAL),
            Output::Interface(index) => (Output::INTERFACE, index),
            Output::Discarded(reason) => (Output::DISCARDED, reason),
        }
    }

    pub(crate) fn from_wire(format: u32, value: u32) -> Output {
        match (format, value) {
            (Output::INTERFACE, Output::LOCAL) => Output::Local,
            (Output::INTERFACE, index) => Output::Interface(index),
            (Output::DISCARDED, reason) => Output::Discarded(reason),
            _ => Output::Interface(0),
        }
    }
}

/// One in `rate` packets of an interface.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FlowSample<'a> {
    /// Counts the flow samples of this interface.
    pub sequence: u32,
    /// Index of the receiving interface.
    pub interface: u32,
    pub rate: u32,
    /// Total of the packets that could have been sampled.
    pub pool: u32,
    /// Total of the lost samples.
    pub drops: u32,
    pub output: Output,
    pub header: Header<'a>,
}

/// A notification of one dropped packet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiscardSample<'a> {
    pub sequence: u32,
    pub interface: u32,
    /// Total of the dropped packets without a notification.
    pub drops: u32,
    pub reason: u32,
    pub header: Header<'a>,
}

/// The totals of an interface. The 32-bit counters wrap.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CounterSample<'a> {
    pub sequence: u32,
    pub interface: u32,
    pub name: &'a str,
    /// In bits per second; 0 if unknown.
    pub speed: u64,
    pub is_up: bool,
    pub in_octets: u64,
    pub in_unicast: u32,
    pub in_multicast: u32,
    pub in_discards: u32,
    pub in_errors: u32,
    pub out_octets: u64,
    pub out_packets: u32,
    pub out_discards: u32,
    pub out_errors: u32,
}
