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

#[inline(always)]
fn open(frame: Frame, packet: &Packet) -> Option<u32> {
    let network = packet.network as usize & 0x1f;
    let udp = if packet.protocol == protocol::UDP { UDP_HEADER } else { 0 };
    let inner = (packet.transport + udp) as usize & OFFSET_MASK;
    let (is_v6, vip) = destination(frame, inner)?;
    if packet.protocol == if is_v6 { protocol::IPIP } else { protocol::IPV6 } {
        return None;
    }
    let start = u64::from_be(frame.read(network)?);
    let (class, field) = if packet.is_v6() {
        ((start >> 52) as u32, (start >> 32) as u32 & 0xf_ffff ^ signal::LABEL)
    } else {
        ((start >> 48) as u32, signal::of_ipv4((start >> 16) as u32 & 0xffff, packet.hop_limit))
    };
    let signal = if signal::is_signal(field) { field } else { UNSIGNALLED };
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
    let [first, .., last] = frame.read::<[u32; 5]>(inner)?;
    match u32::from_be(first) >> 28 {
        4 => Some((false, mapped(u32::from_be(last)))),
        6 => {
            let vip = frame.read::<[u64; 2]>(inner + 24)?.map(u64::from_be);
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
    let (of_vip, of_sender) = if signal::is_answer(signal) {
        (role::BALANCED, role::BACKEND)
    } else {
        (role::SERVED, role::BALANCER)
    };
    let is_ours = !packet.poses_as_v4(packet.destination)
        && (signal == signal::PING || image.vip(vip)?.roles & of_vip != 0)
        && image.peer(packet.destination) & role::OWN != 0;
    is_ours.then(|| !packet.poses_as_v4(packet.source) && image.peer(packet.source) & of_sender != 0)
}

/// Records the way back: the same tunnel and link, with the addresses swapped. It needs neither a route nor a neighbour entry.
#[inline(always)]
fn remember_sender(frame: Frame, packet: &Packet) -> Option<()> {
    // SAFETY: the element is this CPU's own while the program runs.
    let sender: &mut Target = unsafe { &mut (*scratch::balancer()?).sender };
    let family = if packet.is_v6() { target::IPV6 } else { 0 };
    sender.flags = family | if packet.protocol == protocol::UDP { target::GUE } else { 0 };
    sender.address = address(packet.source);
    let hop: &mut NextHop = &mut sender.hop;
    (hop.source, hop.ifindex, hop.state) =
        (address(packet.destination), packet.ingress, HopState::Resolved as u8);
    hop.tag = if packet.network as usize > headers::ETHERNET { u32::from_be(frame.read(12)?) } else { 0 };
    (frame.load(0, hop.source_mac.as_mut_ptr(), 6) && frame.load(6, hop.destination_mac.as_mut_ptr(), 6))
        .then_some(())
}

/// Passes congestion in the tunnel on to a sender that supports ECN (RFC 6040).
#[inline(always)]
fn mark_congestion(frame: Frame, inner: usize, is_v6: bool) -> Option<()> {
    let old = u32::from_be(frame.read(inner)?);
    let field = ECN << if is_v6 { 20 } else { 16 };
    if old & field == 0 {
        return Some(());
    }
    frame.write(inner, (old | field).to_be())?;
    if is_v6 {
        return Some(());
    }
    // Subtract the added bits from the checksum (RFC 1624).
    let sum = u16::from_be(frame.read(inner + 10)?) as u32 + 0xffff - ((!old & field) >> 16);
    frame.write(inner + 10, (((sum & 0xffff) + (sum >> 16)) as u16).to_be())
}

/// Removes `outer` bytes behind the link header, and gives the frame the inner packet's EtherType.
#[inline(always)]
fn strip(frame: Frame, network: usize, outer: u32, ether_type: u16) -> Option<()> {
    // The kernel can only move the frame's start within the first buffer.
    if frame.first_length() < network as u32 + outer {
        (shift::remove_bytes(frame.context(), network as u32, outer) != 0).then_some(())?;
        return frame.by(Access::Helper).write(network - 2, ether_type);
    }
    let frame = frame.by(Access::FirstBuffer);
    let macs = frame.read::<[u32; 3]>(0)?;
    let tags = frame.read::<[u32; 2]>(12)?;
    // SAFETY: the kernel provides a valid context.
    if unsafe { bpf_xdp_adjust_head(frame.context(), outer as i32) } != 0 {
        return None;
    }
    frame.write(0, macs)?;
    match network {
        ..=14 => frame.write(12, ether_type),
        ..=18 => frame.write(12, tags[0]).and_then(|()| frame.write(16, ether_type)),
        _ => frame.write(12, tags).and_then(|()| frame.write(20, ether_type)),
    }
}
