//! Removes the outer headers of tunnel packets between the plan's balancers and backends. Other tunnels are left alone.

use aya_ebpf::bindings::xdp_md;
use aya_ebpf::helpers::bpf_xdp_adjust_head;
use sluice_abi::{Feature, GUE_PORT, HopState, NextHop, Stat, Target, kind, role, signal, target};

use super::{headers, shift};
use crate::constants::enabled;
use crate::count::count_stat;
use crate::frame::{Access, Frame, OFFSET_MASK};
use crate::image::Image;
use crate::packet::{Packet, UNSIGNALLED, address, mapped, poses_as_v4, protocol};
use crate::scratch;

/// The ECN field (RFC 3168). All bits set mean "congestion experienced".
const ECN: u32 = 3;
const UDP_HEADER: u32 = 8;
/// Bytes of one MAC address, of both, and of a VLAN tag.
const MAC: u32 = 6;
const MACS: usize = 12;
const TAG: usize = 4;
/// Offsets from the IP header.
const IPV4_CHECKSUM: usize = 10;
const IPV6_DESTINATION: usize = 24;

#[inline(always)]
pub fn may_be_tunnel(packet: &Packet) -> bool {
    packet.protocol == protocol::IPIP
        || packet.protocol == protocol::IPV6
        || (packet.destination_port == GUE_PORT as u32 && packet.protocol == protocol::UDP)
}

/// Returns the value for [`Packet::decapsulated`], or 0 if the packet is unchanged.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn decapsulate(context: *mut xdp_md, packet: *const Packet) -> u32 {
    // SAFETY: the caller passes a valid packet. The verifier requires the null check.
    let Some(packet) = (unsafe { packet.as_ref() }) else { return 0 };
    // Older kernels verify this function whether it is called or not.
    if !enabled(Feature::Balancer) || packet.fragment != kind::WHOLE || packet.malformed != 0 {
        return 0;
    }

    open(Frame::new(context), packet).unwrap_or(0)
}

/// Checks the tunnel packet, and removes its outer headers. Returns the value for [`Packet::decapsulated`].
#[inline(always)]
fn open(frame: Frame, packet: &Packet) -> Option<u32> {
    let network = packet.network_offset();
    let udp_header = if packet.protocol == protocol::UDP { UDP_HEADER } else { 0 };
    let inner = (packet.transport + udp_header) as usize & OFFSET_MASK;
    let (is_v6, vip) = destination(frame, inner)?;
    let protocol_of_other_family = if is_v6 { protocol::IPIP } else { protocol::IPV6 };
    if packet.protocol == protocol_of_other_family {
        return None;
    }

    // The first eight bytes of the outer header have the traffic class, and the flow label or the identification.
    let start = u64::from_be(frame.read(network)?);
    let (class, signal_field) = if packet.is_v6() {
        let flow_label = (start >> 32) as u32 & 0xf_ffff;
        // The XOR removes `LABEL` from a label with a signal. It sets that bit in any other label, which then matches no signal.
        ((start >> 52) as u32, flow_label ^ signal::LABEL)
    } else {
        let identification = (start >> 16) as u32 & 0xffff;
        ((start >> 48) as u32, signal::of_ipv4(identification, packet.hop_limit))
    };
    let signal = if signal::is_signal(signal_field) { signal_field } else { UNSIGNALLED };
    if !is_trusted(packet, vip, signal)? {
        if !signal::is_answer(signal) {
            count_stat(packet, Stat::DecapRefused);
        }
        return None;
    }

    if signal != UNSIGNALLED {
        remember_sender(frame.by(Access::Helper), packet)?;
    }
    if class & ECN == ECN {
        mark_congestion(frame.by(Access::Helper), inner, is_v6)?;
    }
    strip(frame, network, (inner - network) as u32, headers::ether_type_of(is_v6))?;
    count_stat(packet, Stat::Decapsulated);

    let may_be_stray = matches!(signal, signal::ASK | signal::QUIET);
    Some(if may_be_stray { signal | signal::flag_of(packet.hop_limit) } else { signal })
}

/// Returns whether the inner packet is IPv6, and its destination.
#[inline(always)]
fn destination(frame: Frame, inner: usize) -> Option<(bool, [u64; 2])> {
    // The first word has the version, and the fifth the destination of IPv4.
    let [first, .., last] = frame.read::<[u32; 5]>(inner)?;
    match u32::from_be(first) >> 28 {
        4 => Some((false, mapped(u32::from_be(last)))),
        6 => {
            let vip = frame.read::<[u64; 2]>(inner + IPV6_DESTINATION)?.map(u64::from_be);
            (!poses_as_v4(vip)).then_some((true, vip))
        }
        _ => None,
    }
}

/// Returns whether the sender may use this tunnel, or `None` if the tunnel is not for this node and one of its VIPs.
///
/// A ping may carry any VIP. All Services share it, and this node may lack the newest one.
#[inline(always)]
fn is_trusted(packet: &Packet, vip: [u64; 2], signal: u32) -> Option<bool> {
    let image = Image::current()?;
    let (vip_role, sender_role) = if signal::is_answer(signal) {
        (role::BALANCED, role::BACKEND)
    } else {
        (role::SERVED, role::BALANCER)
    };
    let is_ours = !packet.poses_as_v4(packet.destination)
        && (signal == signal::PING || image.vip(vip)?.roles & vip_role != 0)
        && image.peer(packet.destination) & role::OWN != 0;
    is_ours.then(|| !packet.poses_as_v4(packet.source) && image.peer(packet.source) & sender_role != 0)
}

/// Records the way back: the same tunnel and link, with the addresses swapped. It needs neither a route nor a neighbour entry.
#[inline(always)]
fn remember_sender(frame: Frame, packet: &Packet) -> Option<()> {
    // SAFETY: the element is this CPU's own while the program runs.
    let sender: &mut Target = unsafe { &mut (*scratch::balancer()?).sender };
    let family = if packet.is_v6() { target::IPV6 } else { 0 };
    let encapsulation = if packet.protocol == protocol::UDP { target::GUE } else { 0 };
    sender.flags = family | encapsulation;
    sender.address = address(packet.source);

    let hop: &mut NextHop = &mut sender.hop;
    hop.source = address(packet.destination);
    hop.ifindex = packet.ingress;
    hop.state = HopState::Resolved as u8;
    let is_tagged = packet.network as usize > headers::ETHERNET;
    hop.tag = if is_tagged { u32::from_be(frame.read(MACS)?) } else { 0 };
    let has_macs = frame.load(0, hop.source_mac.as_mut_ptr(), MAC)
        && frame.load(MAC, hop.destination_mac.as_mut_ptr(), MAC);
    if has_macs { Some(()) } else { None }
}

/// Passes congestion in the tunnel on to a sender that supports ECN (RFC 6040).
#[inline(always)]
fn mark_congestion(frame: Frame, inner: usize, is_v6: bool) -> Option<()> {
    let first_word = u32::from_be(frame.read(inner)?);
    // The traffic class ends at bit 20 of the first word in IPv6, and at bit 16 in IPv4.
    let ecn_bits = ECN << if is_v6 { 20 } else { 16 };
    if first_word & ecn_bits == 0 {
        return Some(());
    }
    frame.write(inner, (first_word | ecn_bits).to_be())?;
    if is_v6 {
        return Some(());
    }
    // Subtract the added bits from the checksum (RFC 1624).
    let sum =
        u16::from_be(frame.read(inner + IPV4_CHECKSUM)?) as u32 + 0xffff - ((!first_word & ecn_bits) >> 16);
    frame.write(inner + IPV4_CHECKSUM, (((sum & 0xffff) + (sum >> 16)) as u16).to_be())
}

/// Removes `outer` bytes behind the link header, and gives the frame the inner packet's EtherType.
#[inline(always)]
fn strip(frame: Frame, network: usize, outer: u32, ether_type: u16) -> Option<()> {
    // The kernel can only move the frame's start within the first buffer.
    if frame.first_length() < network as u32 + outer {
        if shift::remove_bytes(frame.context(), network as u32, outer) == 0 {
            return None;
        }
        return frame.by(Access::Helper).write(network - 2, ether_type);
    }

    let frame = frame.by(Access::FirstBuffer);
    let macs = frame.read::<[u32; 3]>(0)?;
    let tags = frame.read::<[u32; 2]>(MACS)?;
    // SAFETY: the kernel provides a valid context.
    if unsafe { bpf_xdp_adjust_head(frame.context(), outer as i32) } != 0 {
        return None;
    }
    frame.write(0, macs)?;
    // The frame keeps its VLAN tags: none, one or two.
    if network <= headers::ETHERNET {
        frame.write(MACS, ether_type)
    } else if network <= headers::ETHERNET + TAG {
        frame.write(MACS, tags[0])?;
        frame.write(MACS + TAG, ether_type)
    } else {
        frame.write(MACS, tags)?;
        frame.write(MACS + 2 * TAG, ether_type)
    }
}
