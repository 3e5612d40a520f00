//! Turns a SYN into its challenge: an ACK that acknowledges the cookie. It is never longer than the SYN.

use aya_ebpf::bindings::xdp_action::{XDP_DROP, XDP_TX};
use aya_ebpf::bindings::xdp_md;
use aya_ebpf::helpers::generated::bpf_xdp_adjust_tail;

use super::permit::take_permit;
use super::segment::{ACK, Segment, period};
use crate::constants::may_challenge;
use crate::fields::Fields;
use crate::frame::{Access, Frame};
use crate::ip_header::{ipv4, ipv6_start};
use crate::packet::connection::IS_OF_CHECK;
use crate::packet::{Packet, header_length, protocol};
use crate::reply::headers::{EmptySegment, TCP_HEADER, address_sum};

/// The length of the options in a SYN of macOS, which has the longest.
const MAX_PADDING: u32 = 24;
/// The first two words of the IPv4 header: no options, 40 bytes in all, and the flag Don't Fragment.
const IPV4_START: [u32; 2] = [0x4500_0028u32.to_be(), 0x0000_4000u32.to_be()];

/// Sends the challenge of a SYN in the pipeline, and returns the verdict.
#[inline(always)]
pub fn send_challenge(context: *mut xdp_md, packet: &Packet) -> u32 {
    if Frame::new(context).first_length() < packet.length {
        challenge_by_helpers(context, packet)
    } else {
        challenge_in_place(context, packet)
    }
}

/// Sends the challenge of a SYN that lies in one buffer, and returns the verdict.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn challenge_in_place(context: *mut xdp_md, packet: *const Packet) -> u32 {
    // SAFETY: the caller passes a valid packet. The verifier requires the null check.
    let Some(packet) = (unsafe { packet.as_ref() }) else { return XDP_DROP };
    // Older kernels verify this function whether it is called or not.
    if !may_challenge() {
        return XDP_DROP;
    }

    let frame = Frame::new(context).by(Access::FirstBuffer);
    let limits_network = packet.connection & IS_OF_CHECK == 0;
    challenge(frame, frame, packet.network_offset(), packet, limits_network)
}

/// Like [`challenge_in_place`], for a frame in several buffers. Only helpers can reach those.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn challenge_by_helpers(context: *mut xdp_md, packet: *const Packet) -> u32 {
    // SAFETY: the caller passes a valid packet. The verifier requires the null check.
    let Some(packet) = (unsafe { packet.as_ref() }) else { return XDP_DROP };
    // Older kernels verify this function whether it is called or not.
    if !may_challenge() {
        return XDP_DROP;
    }

    let frame = Frame::new(context).by(Access::Helper);
    let limits_network = packet.connection & IS_OF_CHECK == 0;
    challenge(frame, frame, packet.network_offset(), packet, limits_network)
}

/// Turns the SYN into its challenge if the budgets allow that, and returns the verdict.
///
/// `whole` begins with the Ethernet header. `frame` has the IP header at the offset `network`, and ends at the packet's length.
#[inline(always)]
pub fn challenge(
    whole: Frame,
    frame: Frame,
    network: usize,
    fields: impl Fields,
    limits_network: bool,
) -> u32 {
    if !take_permit(whole, &Segment::of(fields), limits_network) {
        return XDP_DROP;
    }
    rewrite(whole, frame, network, fields).map_or(XDP_DROP, |()| XDP_TX)
}

#[inline(always)]
fn rewrite(whole: Frame, frame: Frame, network: usize, fields: impl Fields) -> Option<()> {
    let syn = Segment::of(fields);
    let length = fields.packet().length;
    let ip_header = if syn.is_v6 { header_length::IPV6 } else { header_length::IPV4 };
    let transport = network + ip_header as usize;
    frame.write_words(transport, tcp_header(&syn))?;
    if syn.is_v6 {
        frame.write_words(network, ipv6_header(&syn))?;
    } else {
        frame.write_words(network, ipv4_header(&syn))?;
    }

    let end = transport + TCP_HEADER as usize;
    let excess = length - end as u32;
    let is_padded = pad(frame, end, excess).is_some();
    finish(whole, if is_padded { 0 } else { excess as i32 })
}

/// Turns the options of a usual SYN into padding, which is cheaper than a call that cuts them off. Zeros change no checksum.
#[inline(always)]
fn pad(frame: Frame, start: usize, excess: u32) -> Option<()> {
    if excess % 4 != 0 || excess > MAX_PADDING {
        return None;
    }
    for offset in (0..MAX_PADDING).step_by(4).take_while(|offset| *offset < excess) {
        frame.write(start + offset as usize, 0u32)?;
    }
    Some(())
}

/// Turns the frame around, and removes the `excess` bytes behind the new headers. Checksum offload would add them to the checksum.
#[inline(always)]
pub(super) fn finish(frame: Frame, excess: i32) -> Option<()> {
    frame.swap_macs()?;
    // SAFETY: the kernel provides a valid context, and no pointer into the frame is used afterwards.
    if excess > 0 && unsafe { bpf_xdp_adjust_tail(frame.context(), -excess) } != 0 {
        return None;
    }
    Some(())
}

#[inline(always)]
fn ipv4_header(syn: &Segment) -> [u32; 5] {
    let addresses = [syn.destination[1], syn.source[1]].map(|low| (low as u32).to_be());
    ipv4(IPV4_START[0], IPV4_START[1], protocol::TCP, addresses)
}

#[inline(always)]
fn ipv6_header(syn: &Segment) -> [u64; 5] {
    let from = syn.destination.map(u64::to_be);
    let to = syn.source.map(u64::to_be);
    [ipv6_start(0, TCP_HEADER, protocol::TCP), from[0], from[1], to[0], to[1]]
}

#[inline(always)]
fn tcp_header(syn: &Segment) -> [u32; 5] {
    let acknowledgment = syn.cookie(period());
    let segment = EmptySegment { ports: syn.ports.rotate_left(16), sequence: 0, acknowledgment, flags: ACK };
    segment.header(address_sum(syn.source, syn.destination))
}
