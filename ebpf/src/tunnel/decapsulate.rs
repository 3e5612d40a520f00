//! The backend's end of the tunnel: opened only for a balancer of the plan, to this node, for a VIP that it serves.

mod shift;

use core::mem::offset_of;

use aya_ebpf::bindings::xdp_md;
use aya_ebpf::helpers::bpf_xdp_adjust_head;
use sluice_abi::{Address, DecapPeer, Stat, features, kind};

use crate::barrier::opaque;
use crate::constants::enabled;
use crate::count::count_stat;
use crate::frame::{Access, Frame, OFFSET_MASK};
use crate::maps::DECAP;
use crate::packet::{Packet, address, mapped, protocol};
use crate::parse::{Ipv4, Ipv6};

/// Explicit Congestion Notification (RFC 3168): the field's bits, and "congestion experienced".
const ECN: u8 = 3;
/// The same bits in the first 16 bits of an IPv6 header.
const ECN_V6: u32 = 3 << 20;

/// Takes the outer header off; 0 if the packet is no tunnel of ours.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn decapsulate(context: *mut xdp_md, packet: *mut Packet) -> u32 {
    // SAFETY: the caller's packet, or null in the verifier's eyes.
    let Some(packet) = (unsafe { packet.as_ref() }) else { return 0 };
    // Older kernels verify this function whether it is called or not.
    if !enabled(features::DECAP) || !is_tunnel(packet) {
        return 0;
    }
    open(context, packet).is_some() as u32
}

#[inline(always)]
fn is_tunnel(packet: &Packet) -> bool {
    let carrier = if packet.family == kind::FAMILY_V6 { protocol::IPV6 } else { protocol::IPIP };
    packet.protocol == carrier && packet.fragment == kind::WHOLE && packet.malformed == 0
}

#[inline(always)]
fn open(context: *mut xdp_md, packet: &Packet) -> Option<()> {
    let frame = Frame::new(context);
    let network = packet.network as usize & 0x1f;
    let inner = packet.transport as usize & OFFSET_MASK;
    let is_v6 = packet.family == kind::FAMILY_V6;
    let vip = if is_v6 { destination_v6(frame, inner)? } else { destination_v4(frame, inner)? };
    let backend = packet.key(packet.destination)?;
    if !is_peer(packet.key(packet.source)?, backend, vip) {
        if is_peer(address([opaque(0); 2]), backend, vip) {
            count_stat(packet, Stat::DecapRefused);
        }
        return None;
    }
    if is_v6 {
        mark_v6(frame, network, inner)?
    } else {
        mark_v4(frame, network, inner)?
    }
    strip(context, frame, network, inner as u32 - network as u32)?;
    count_stat(packet, Stat::Decapsulated);
    Some(())
}

#[inline(always)]
fn is_peer(balancer: Address, backend: Address, vip: Address) -> bool {
    let key = DecapPeer { balancer, backend, vip };
    // SAFETY: the value is not looked at.
    unsafe { DECAP.get(&key) }.is_some()
}

#[inline(always)]
fn destination_v4(frame: Frame, inner: usize) -> Option<Address> {
    let header = frame.read::<Ipv4>(inner)?;
    (header.version_length >> 4 == 4).then(|| address(mapped(u32::from_be(header.destination))))
}

#[inline(always)]
fn destination_v6(frame: Frame, inner: usize) -> Option<Address> {
    let Ipv6 { version_class_flow, destination: [high, low], .. } = frame.read(inner)?;
    (u32::from_be(version_class_flow) >> 28 == 6).then(|| address([u64::from_be(high), u64::from_be(low)]))
}

/// Congestion that the tunnel met is passed on to a sender that understands it (RFC 6040). Where it does not, the
/// packet should be dropped; a balancer's outer header is a copy of the inner one, so that does not come from us.
#[inline(always)]
fn mark_v4(frame: Frame, network: usize, inner: usize) -> Option<()> {
    let [_, outer_class] = frame.read::<[u8; 2]>(network)?;
    if outer_class & ECN != ECN {
        return Some(());
    }
    let header = frame.read::<Ipv4>(inner)?;
    let old = header.traffic_class;
    if old & ECN == 0 {
        return Some(());
    }
    frame.write(inner, [header.version_length, old | ECN])?;
    // RFC 1624: what is added to a word is taken from the checksum.
    let sum = u16::from_be(header.checksum) as u32 + 0xffff - ((old | ECN) - old) as u32;
    frame.write(inner + offset_of!(Ipv4, checksum), (((sum & 0xffff) + (sum >> 16)) as u16).to_be())
}

#[inline(always)]
fn mark_v6(frame: Frame, network: usize, inner: usize) -> Option<()> {
    if u32::from_be(frame.read(network)?) & ECN_V6 != ECN_V6 {
        return Some(());
    }
    let old = u32::from_be(frame.read(inner)?);
    if old & ECN_V6 == 0 { Some(()) } else { frame.write(inner, (old | ECN_V6).to_be()) }
}

/// Removes the `outer` bytes of the outer IP header. The inner packet has the same family, so the EtherType stays.
#[inline(always)]
fn strip(context: *mut xdp_md, frame: Frame, network: usize, outer: u32) -> Option<()> {
    // The kernel can only move the frame's start within the first buffer.
    if frame.first_length() < network as u32 + outer {
        return (shift::remove_bytes(context, network as u32, outer) != 0).then_some(());
    }
    let frame = frame.by(Access::FirstBuffer);
    let ethernet = frame.read::<[u8; 14]>(0)?;
    let second = if network > 14 { frame.read::<u32>(14)? } else { 0 };
    let third = if network > 18 { frame.read::<u32>(18)? } else { 0 };
    // SAFETY: the context is the one that the kernel gave.
    if unsafe { bpf_xdp_adjust_head(context, outer as i32) } != 0 {
        return None;
    }
    frame.write(0, ethernet)?;
    if network > 14 {
        frame.write(14, second)?;
    }
    if network > 18 {
        frame.write(18, third)?;
    }
    Some(())
}
