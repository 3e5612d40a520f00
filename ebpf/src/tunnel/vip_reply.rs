//! Answers a ping as a server answers a client: with a SYN-ACK from the VIP, outside the tunnel.
//!
//! A stateful firewall or a source address check drops that reply, although it passes the tunnel in both directions.

use aya_ebpf::bindings::xdp_action::{XDP_DROP, XDP_PASS, XDP_TX};
use aya_ebpf::bindings::xdp_md;
use sluice_abi::{Feature, role, signal};

use crate::constants::enabled;
use crate::frame::{Access, Frame, OFFSET_MASK};
use crate::image::Image;
use crate::packet::{Packet, protocol};

/// Offsets from the IP header.
const IPV4_SOURCE: usize = 12;
const IPV6_SOURCE: usize = 8;
const IPV6_DESTINATION: usize = 24;
/// The offset of the fourth word in a TCP header.
const TCP_FOURTH_WORD: usize = 12;

const ACK: u32 = 0x10;
/// The fourth word of a TCP header: no options, the flag SYN, and the window.
const REQUEST: u32 = 0x5002_0000 | signal::WANTS_REPLY as u32;
/// The same word with the flag ACK. That flag adds `ACK` to the checksum, and acknowledging the SYN adds 1. The window loses both,
/// so the checksum stays valid.
const REPLY: u32 = REQUEST + (ACK << 16) - ACK - 1;

/// Answers a ping that asks for a reply from the VIP. `XDP_PASS` leaves any other ping to the usual pong. Only a balancer's own address gets a reply.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn reply_from_vip(context: *mut xdp_md, packet: *const Packet) -> u32 {
    // SAFETY: the caller passes a valid packet. The verifier requires the null check.
    let Some(packet) = (unsafe { packet.as_ref() }) else { return XDP_PASS };
    // Older kernels verify this function whether it is called or not.
    if !enabled(Feature::Balancer) {
        return XDP_PASS;
    }

    let frame = Frame::new(context).by(Access::Helper);
    let wants_reply = packet.protocol == protocol::TCP
        && packet.malformed == 0
        && frame.read((packet.transport as usize + TCP_FOURTH_WORD) & OFFSET_MASK) == Some(REQUEST.to_be())
        && Image::current().is_some_and(|image| image.peer(packet.source) & role::BALANCER != 0);
    if wants_reply { turn_around(frame, packet).map_or(XDP_DROP, |()| XDP_TX) } else { XDP_PASS }
}

/// Turns the SYN into a SYN-ACK. The sequence number 0 tells the sender that no connection was opened.
#[inline(always)]
fn turn_around(frame: Frame, packet: &Packet) -> Option<()> {
    let network = packet.network_offset();
    let transport = packet.transport as usize & OFFSET_MASK;
    let [ports, sequence] = frame.read::<[u32; 2]>(transport)?;
    let acknowledged = u32::from_be(sequence).wrapping_add(1);
    let swapped_ports = ports.rotate_left(16);
    frame.write(transport, [swapped_ports, 0, acknowledged.to_be(), REPLY.to_be()])?;

    if packet.is_v6() {
        frame.write(network + IPV6_SOURCE, packet.destination.map(u64::to_be))?;
        frame.write(network + IPV6_DESTINATION, packet.source.map(u64::to_be))?;
    } else {
        let addresses = [packet.destination[1], packet.source[1]].map(|low| (low as u32).to_be());
        frame.write(network + IPV4_SOURCE, addresses)?;
    }
    frame.swap_macs()
}
