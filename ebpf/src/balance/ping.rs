//! Answers ping to a VIP, and turns a frame around for other replies.

use aya_ebpf::bindings::xdp_action::{XDP_DROP, XDP_TX};
use aya_ebpf::bindings::xdp_md;
use sluice_abi::{Feature, kind};

use crate::constants::enabled;
use crate::frame::{Access, Frame};
use crate::ip_header::{checksum, ipv4, ipv6_start};
use crate::packet::{Packet, header_length, protocol};

/// Values of [`Packet::icmp`].
const REQUEST_V4: u32 = 8 << 8;
const REQUEST_V6: u32 = 0x1_0000 | 128 << 8;
/// The types of an echo reply.
const REPLY_V4: u32 = 0;
const REPLY_V6: u32 = 129;
/// Covers the offset of an ICMP header that directly follows the IP header, and shows the verifier that it is small.
const TRANSPORT_MASK: usize = 0x7f;

/// Whether the packet is a whole echo request without IP options or extension headers.
#[inline(always)]
pub fn is_request(packet: &Packet) -> bool {
    let request = if packet.is_v6() { REQUEST_V6 } else { REQUEST_V4 };
    let ip_header = if packet.is_v6() { header_length::IPV6 } else { header_length::IPV4 };
    packet.icmp == request
        && packet.transport == packet.network + ip_header
        && packet.fragment == kind::WHOLE
        && packet.malformed == 0
}

/// Turns an echo request into its reply, and returns the verdict.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn answer_ping(context: *mut xdp_md, packet: *const Packet) -> u32 {
    // SAFETY: the caller passes a valid packet. The verifier requires the null check.
    let Some(packet) = (unsafe { packet.as_ref() }) else { return XDP_DROP };
    // Older kernels verify this function whether it is called or not.
    if !enabled(Feature::Balancer) {
        return XDP_DROP;
    }

    reply(Frame::new(context).by(Access::Helper), packet).map_or(XDP_DROP, |()| XDP_TX)
}

#[inline(always)]
fn reply(frame: Frame, packet: &Packet) -> Option<()> {
    let network = packet.network_offset();
    let transport = packet.transport as usize & TRANSPORT_MASK;
    let reply_type = if packet.is_v6() {
        frame.write(network, ipv6_reply(packet, packet.end - packet.transport))?;
        REPLY_V6
    } else {
        let first_word = frame.read(network)?;
        let second_word = frame.read(network + 4)?;
        frame.write(network, ipv4_reply(packet, first_word, second_word))?;
        REPLY_V4
    };

    // Only the type changes. Swapping the addresses leaves the sum of IPv6's pseudo-header the same (RFC 1624).
    let request = frame.read::<u32>(transport)?;
    let sum = (!request >> 16) + (!request & 0xffff) + reply_type;
    frame.write(transport, reply_type | checksum(sum as u64) << 16)?;
    frame.swap_macs()
}

/// Returns the header of an ICMP packet from the VIP to the packet's sender.
#[inline(always)]
pub fn ipv4_reply(packet: &Packet, first_word: u32, second_word: u32) -> [u32; 5] {
    let addresses = [packet.destination[1], packet.source[1]].map(|low| (low as u32).to_be());
    ipv4(first_word, second_word, protocol::ICMP, addresses)
}

#[inline(always)]
pub fn ipv6_reply(packet: &Packet, payload_length: u32) -> [u64; 5] {
    let from = packet.destination.map(u64::to_be);
    let to = packet.source.map(u64::to_be);
    [ipv6_start(0, payload_length, protocol::ICMPV6), from[0], from[1], to[0], to[1]]
}
