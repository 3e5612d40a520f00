//! Replaces the packet with its answer. The frame keeps its VLAN tags.

use super::hook::Outgoing;
use super::if_enabled;
use super::message::{Rejection, bounded};
use crate::constants::lacks_ethernet;
use crate::frame::{Context, Frame};
use crate::ip_header::{ipv4, ipv6_start};
use crate::packet::{Packet, header_length, protocol};
use crate::scratch;

const MAC_BYTES: u32 = 6;
/// The first two words of the IPv4 header: no options, the header's own length, and the flag Don't Fragment.
const IPV4_FIRST_WORD: u32 = 0x4500_0014;
const IPV4_SECOND_WORD: u32 = 0x4000;

/// Sends the message of `length` bytes that is in the scratch memory. Returns 0 on failure, after which the frame must be dropped.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn send_rejection(context: *mut Context, packet: *const Packet, length: u32) -> u32 {
    let Some(packet) = if_enabled(packet) else { return 0 };
    let Some(rejection) = scratch::rejection() else { return 0 };
    // SAFETY: the element is this CPU's own while the program runs.
    send(context, packet, unsafe { &mut *rejection }, length).is_some() as u32
}

#[inline(always)]
fn send(context: *mut Context, packet: &Packet, rejection: &mut Rejection, length: u32) -> Option<()> {
    let ip_header = if packet.is_v6() { header_length::IPV6 } else { header_length::IPV4 };
    let transport = packet.network + ip_header;
    let outgoing = Outgoing::resized(context, packet, transport + length)?;

    build_ip_header(packet, length, &mut rejection.ip_header);
    // Even an IPv4 answer is as long as an IPv6 header, and the message then overwrites the excess.
    outgoing.store(packet.network, rejection.ip_header.as_ptr().cast(), header_length::IPV6)?;
    outgoing.store(transport, rejection.message.as_ptr().cast(), bounded(length))?;

    if !lacks_ethernet() {
        let frame = Frame::new(context);
        let macs = rejection.macs.as_mut_ptr().cast::<u8>();
        if !frame.load(MAC_BYTES, macs, MAC_BYTES)
            || !frame.load(0, macs.wrapping_add(MAC_BYTES as usize), MAC_BYTES)
        {
            return None;
        }
        outgoing.store_macs(macs, 2 * MAC_BYTES)?;
    }
    outgoing.send_back()
}

#[inline(always)]
fn build_ip_header(packet: &Packet, payload_length: u32, header: &mut [u64; 5]) {
    let is_reset = packet.protocol == protocol::TCP;
    if packet.is_v6() {
        let next_header = if is_reset { protocol::TCP } else { protocol::ICMPV6 };
        let from = packet.destination.map(u64::to_be);
        let to = packet.source.map(u64::to_be);
        *header = [ipv6_start(0, payload_length, next_header), from[0], from[1], to[0], to[1]];
    } else {
        let protocol = if is_reset { protocol::TCP } else { protocol::ICMP };
        let addresses = [packet.destination[1], packet.source[1]].map(|low| (low as u32).to_be());
        let first_word = (IPV4_FIRST_WORD + payload_length).to_be();
        let words = ipv4(first_word, IPV4_SECOND_WORD.to_be(), protocol, addresses);
        // SAFETY: an IPv4 header is the shorter one.
        unsafe { header.as_mut_ptr().cast::<[u32; 5]>().write(words) };
    }
}
