//! Reads the flags and the sequence numbers of a TCP segment.

use aya_ebpf::bindings::xdp_md;

use crate::frame::{Access, Frame};
use crate::packet::{Packet, SPECIAL};

pub const FIN: u32 = 0x01;
pub const SYN: u32 = 0x02;
pub const RST: u32 = 0x04;
pub const ACK: u32 = 0x10;
/// The offset of the sequence number in a TCP header.
const TCP_SEQUENCE: usize = 4;

/// Returns the TCP flags. Datagrams, ICMP errors and later fragments have no flags.
#[inline(always)]
pub fn flags(packet: &Packet) -> u32 {
    if packet.tcp_flags & SPECIAL == 0 { packet.tcp_flags } else { 0 }
}

#[inline(always)]
pub fn is_syn(packet: &Packet) -> bool {
    flags(packet) & (SYN | ACK) == SYN
}

pub struct Segment {
    pub sequence: u32,
    /// The sequence number after the segment's data.
    pub end: u32,
    pub acknowledgment: u32,
}

impl Segment {
    #[inline(always)]
    pub fn of(context: *mut xdp_md, packet: &Packet) -> Option<Segment> {
        if packet.tcp_flags & SPECIAL != 0 {
            return None;
        }

        let frame = Frame::new(context).by(Access::Helper);
        let [sequence, acknowledgment, offset_and_flags] =
            frame.read::<[u32; 3]>(packet.transport as usize + TCP_SEQUENCE)?.map(u32::from_be);
        // The highest four bits count the 32-bit words of the header.
        let header_length = (offset_and_flags >> 28) * 4;
        let data_length = packet.end.wrapping_sub(packet.transport + header_length);
        Some(Segment { sequence, end: sequence.wrapping_add(data_length), acknowledgment })
    }
}
