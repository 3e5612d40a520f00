//! Builds the reset or the ICMP error in this CPU's scratch memory, and leaves the frame as it is.

use super::choose::RST;
use super::if_enabled;
use crate::barrier::{computed, opaque};
use crate::frame::{Access, Context, Frame};
use crate::ip_header::{checksum, swapped};
use crate::packet::{Packet, protocol};
use crate::reply::headers::{EmptySegment, TCP_HEADER, address_sum, pseudo_header_sum, sum_of_halves};
use crate::scratch;

const FIN: u32 = 0x01;
const SYN: u32 = 0x02;
const ACK: u32 = 0x10;
/// Offsets in a TCP and in a UDP header.
const TCP_SEQUENCE: usize = 4;
const UDP_LENGTH: usize = 4;

const ICMP_HEADER: u32 = 8;
/// An error quotes the IP headers and this many bytes behind them, from which the sender finds its socket (RFC 792).
const QUOTED_TRANSPORT_BYTES: u32 = 8;
/// The longest message. It is a power of two, for the sake of [`bounded`].
const MAX_BYTES: u32 = 128;
/// The verifier knows only that a quote has at most [`MAX_BYTES`], so there is room for that many behind the ICMP header.
const MESSAGE_WORDS: usize = (ICMP_HEADER + MAX_BYTES) as usize / size_of::<u64>();
/// The type and the code of "port unreachable", as the lowest bytes of a little-endian word.
const UNREACHABLE_V4: u64 = 3 | 3 << 8;
const UNREACHABLE_V6: u64 = 1 | 4 << 8;

/// The parts of an answer, in network byte order.
#[repr(C)]
pub struct Rejection {
    /// The two MAC addresses take the first twelve bytes.
    pub macs: [u64; 2],
    pub ip_header: [u64; 5],
    /// The bytes behind the IP header.
    pub message: [u64; MESSAGE_WORDS],
}

/// Returns a length of 1 to [`MAX_BYTES`] unchanged. The mask shows the verifier that range.
#[inline(always)]
pub fn bounded(length: u32) -> u32 {
    (opaque((length as u64).wrapping_sub(1)) & (MAX_BYTES as u64 - 1)) as u32 + 1
}

/// Builds the reset that a closed port would send (RFC 9293, 3.10.7.1). Returns its length, or 0 on failure.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn build_reset(context: *mut Context, packet: *const Packet) -> u32 {
    let Some(packet) = if_enabled(packet) else { return 0 };
    let Some(rejection) = scratch::rejection() else { return 0 };
    let frame = Frame::new(context).by(Access::Helper);
    let Some(words) = frame.read::<[u32; 3]>(packet.transport as usize + TCP_SEQUENCE) else { return 0 };
    let [sequence, acknowledgment, offset_and_flags] = words.map(u32::from_be);

    let ports = packet.destination_port << 16 | packet.source_port;
    let reset = if packet.tcp_flags & ACK != 0 {
        EmptySegment { ports, sequence: acknowledgment, acknowledgment: 0, flags: RST }
    } else {
        let data_bytes = packet.end - packet.transport - (offset_and_flags >> 28) * 4;
        // SYN and FIN each take one sequence number.
        let control_numbers = (packet.tcp_flags & SYN) / SYN + (packet.tcp_flags & FIN);
        let acknowledgment = sequence.wrapping_add(data_bytes + control_numbers);
        EmptySegment { ports, sequence: 0, acknowledgment, flags: RST | ACK }
    };
    let header = reset.header(address_sum(packet.source, packet.destination));
    // SAFETY: the start of the message, in this CPU's own element.
    unsafe { (&raw mut (*rejection).message).cast::<[u32; 5]>().write(header) };
    TCP_HEADER
}

/// Builds the error "port unreachable". Returns its length, or 0 on failure.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn build_unreachable(context: *mut Context, packet: *const Packet) -> u32 {
    let Some(packet) = if_enabled(packet) else { return 0 };
    let Some(rejection) = scratch::rejection() else { return 0 };
    // SAFETY: a field of this CPU's own element.
    let message = unsafe { (&raw mut (*rejection).message).cast::<u64>() };
    let frame = Frame::new(context).by(Access::Helper);

    let quote_end = packet.end.min(packet.transport + QUOTED_TRANSPORT_BYTES);
    let quote_bytes = bounded((quote_end - packet.network).min(MAX_BYTES - ICMP_HEADER));
    let Some(mut sum) = load_quote(frame, packet.network, quote_bytes, message) else { return 0 };
    let length = ICMP_HEADER + quote_bytes;

    let mut header = UNREACHABLE_V4;
    if packet.is_v6() {
        let addresses = computed(address_sum(packet.source, packet.destination));
        let pseudo_header = swapped(pseudo_header_sum(addresses, protocol::ICMPV6, length)) as u64;
        sum += pseudo_header;
        header = UNREACHABLE_V6;
        // A NIC would overwrite the place of the UDP checksum, which is the last two bytes of this header. They are unused, and with
        // this value the NIC writes what is already there. In IPv4 that value is zero.
        if awaits_udp_checksum(frame, packet, addresses) {
            header |= pseudo_header << 48;
        }
    }
    header |= (checksum(sum + sum_of_halves(header)) as u64) << 16;
    // SAFETY: the first word of the message.
    unsafe { message.write(header) };
    length
}

/// Copies bytes of the frame behind the message's first word, and returns their sum for a checksum.
#[inline(always)]
fn load_quote(frame: Frame, offset: u32, length: u32, message: *mut u64) -> Option<u64> {
    // Zeros behind the quote change no checksum.
    for word in 1..MESSAGE_WORDS {
        // SAFETY: a word of the message. Volatile, or the compiler would call `memset`.
        unsafe { message.add(word).write_volatile(0) };
    }
    if !frame.load(offset, message.wrapping_add(1).cast(), length) {
        return None;
    }

    let mut sum = 0;
    for word in 1..MESSAGE_WORDS {
        // SAFETY: a word of the message.
        sum = computed(sum + sum_of_halves(unsafe { message.add(word).read_volatile() }));
    }
    Some(sum)
}

/// Whether a datagram has only the sum of its pseudo-header in place of a checksum, as it does with checksum offload.
#[inline(always)]
fn awaits_udp_checksum(frame: Frame, packet: &Packet, addresses: u64) -> bool {
    if packet.protocol != protocol::UDP {
        return false;
    }
    let Some(word) = frame.read::<u32>(packet.transport as usize + UDP_LENGTH) else { return false };
    let length_and_checksum = u32::from_be(word);
    length_and_checksum & 0xffff == pseudo_header_sum(addresses, protocol::UDP, length_and_checksum >> 16)
}
