//! The balancer's stage of the fast path. It takes unfragmented TCP and UDP.

use aya_ebpf::bindings::xdp_action::{XDP_DROP, XDP_PASS, XDP_TX};
use aya_ebpf::helpers::{bpf_redirect, bpf_xdp_adjust_head};
use sluice_abi::{Counted, Feature, HopState, NO_BACKEND, Stat, Target, role, signal, target};

use super::passage::Passage;
use crate::balance::agentless;
use crate::balance::hash::Flow;
use crate::constants::enabled;
use crate::count::{count_live, count_live_stat};
use crate::frame::{Frame, interface};
use crate::headers::Headers;
use crate::image::Image;
use crate::packet::{poses_as_v4, protocol};
use crate::tunnel::headers::{self, Inner, decrement_ttl};
use crate::tunnel::inner_sum::implied_sum;

/// The offset of the EtherType in a frame without VLAN tags.
const ETHER_TYPE: usize = 12;
/// The offset of the flags in a TCP header.
const TCP_FLAGS: usize = 13;

/// The headers of a tunnel packet. Only GUE has the field `udp`.
#[repr(C, packed)]
struct Outer<Network> {
    first_macs: u64,
    last_macs: u32,
    ether_type: u16,
    network: Network,
    udp: u64,
}

/// Forwards a packet to its backend, or leaves it to the pipeline. The passage has the shape of UDP, even for a TCP packet.
#[inline(always)]
pub fn balance(passage: Passage, image: *const u8) -> u32 {
    let length = passage.length();
    match forward(Frame::new(passage.context), Image::at_address(image), passage.headers) {
        Some(verdict) => passage.finish(length, verdict),
        None => passage.resume(),
    }
}

/// Returns the verdict, or `None` if the pipeline must balance the packet. In that case, nothing has been changed.
#[inline(always)]
fn forward(frame: Frame, image: Image, packet: Headers) -> Option<u32> {
    let shape = packet.shape;
    let destination = packet.address(shape.destination());
    // SAFETY: the EtherType lies within the frame.
    let is_untagged =
        unsafe { frame.header::<u16>(ETHER_TYPE)?.read_unaligned() } == headers::ether_type_of(shape.is_v6);
    if !is_untagged || (shape.is_v6 && poses_as_v4(destination)) {
        return None;
    }

    let Some(vip) = image.vip(destination) else { return Some(XDP_PASS) };
    let [source_port, destination_port] = [shape.source_port(), shape.destination_port()]
        .map(|port| u16::from_be(packet.read(port.offset)) as u32);
    let protocol = packet.last_byte(shape.protocol()) as u32;
    let service = image.service(vip, protocol, destination_port)?;
    // Only the pipeline records clients, and asks the backends in another order.
    if service.roles & (role::BALANCED | role::FOLLOWS_CLIENTS | role::EARLIER_FIRST) != role::BALANCED {
        return None;
    }

    let flow =
        Flow { source: packet.address(shape.source()), destination, source_port, destination_port, protocol };
    let hash = flow.ring_hash(service);
    let slot = image.slot(service, hash);
    if slot.first() == NO_BACKEND {
        return None;
    }

    let mut target = image.target(service, slot.first());
    let mut signal = signal::NONE;
    // The fast path takes only the simple cases of a search: it asks a first target that returns packets, or reads the records of
    // one that does not.
    if !slot.is_settled() {
        if target.hop.state == HopState::Local as u8 || slot.has_substitute() {
            return None;
        }
        if target.flags & target::RETURNS != 0 {
            signal = signal::ASK;
        } else if protocol != protocol::TCP {
            return None;
        } else if !agentless::is_recorded(&flow, tcp_flags(frame, packet)?, agentless::id(target))? {
            let previous = image.previous(service, slot.position());
            // The pipeline asks any further backends.
            let has_unnamed_backends = service.holders | service.roles & role::INCOMPLETE != 0;
            // Bits 16 to 31 of `previous` hold the next backend to ask, and the lowest 16 bits the last receiver.
            if has_unnamed_backends || (previous >> 16) as u16 != NO_BACKEND {
                return None;
            }
            target = image.target(service, previous as u16);
        }
    }
    send(frame, packet, target, hash as u32, signal)
}

/// Delivers the packet to this node, or sends it through the target's tunnel. The result is that of [`forward`].
#[inline(always)]
fn send(frame: Frame, packet: Headers, target: &Target, entropy: u32, signal: u32) -> Option<u32> {
    let shape = packet.shape;
    let size = packet.size();
    let hop = &target.hop;
    if hop.state != HopState::Resolved as u8 {
        // Only the pipeline records deliveries.
        if hop.state != HopState::Local as u8 || enabled(Feature::Deliveries) {
            return None;
        }
        count_live(target.slot as u32, Counted::Pass, frame.first_length());
        return Some(XDP_PASS);
    }
    if hop.tag != 0 || size + target.overhead() > hop.mtu as u32 {
        return None;
    }

    let class = count_hop(packet)?;
    count_live(target.slot as u32, Counted::Pass, frame.first_length());
    let sum = implied_sum(frame, headers::ETHERNET, shape.is_v6, target);
    let inner = Inner { is_v6: shape.is_v6, size, class, entropy, signal, sum };
    if encapsulate(frame, &inner, target).is_none() {
        count_live_stat(Stat::NoNextHop);
        return Some(XDP_DROP);
    }

    count_live_stat(Stat::Transmitted);
    if hop.ifindex == interface(frame.context()) {
        return Some(XDP_TX);
    }
    // SAFETY: the helper takes no pointers.
    Some(unsafe { bpf_redirect(hop.ifindex, 0) } as u32)
}

#[inline(always)]
fn tcp_flags(frame: Frame, packet: Headers) -> Option<u32> {
    let offset = headers::ETHERNET + packet.shape.transport() as usize + TCP_FLAGS;
    // SAFETY: the byte lies within the frame.
    Some(unsafe { *frame.header::<u8>(offset)? } as u32)
}

/// Decrements the hop limit and returns the traffic class. It changes nothing if no hop is left.
#[inline(always)]
fn count_hop(packet: Headers) -> Option<u32> {
    let offset = packet.shape.hop_limit().offset;
    let hops_left = packet.read::<u8>(offset).checked_sub(1).filter(|hops_left| *hops_left > 0)?;
    if packet.shape.is_v6 {
        packet.write(offset, [hops_left]);
        // The traffic class lies between the version and the 20 bits of the flow label.
        return Some(u32::from_be(packet.read(0)) >> 20 & 0xff);
    }
    packet.write(offset, [decrement_ttl(packet.read(offset))]);
    Some(packet.read::<u8>(1).into())
}

#[inline(always)]
fn encapsulate(frame: Frame, inner: &Inner, target: &Target) -> Option<()> {
    // SAFETY: the kernel provides a valid context.
    if unsafe { bpf_xdp_adjust_head(frame.context(), -(target.overhead() as i32)) } != 0 {
        return None;
    }
    if target.flags & target::IPV6 == 0 {
        write(frame, inner, target, false, inner.ipv4(target))
    } else {
        write(frame, inner, target, true, inner.ipv6(target))
    }
}

#[inline(always)]
fn write<N>(frame: Frame, inner: &Inner, target: &Target, is_v6: bool, network: N) -> Option<()> {
    // SAFETY: the headers lie within the frame, and they are packed.
    let outer = unsafe { &mut *frame.header::<Outer<N>>(0)? };
    let (first_macs, last_macs) = headers::macs(target);
    outer.first_macs = first_macs;
    outer.last_macs = last_macs;
    outer.ether_type = headers::ether_type_of(is_v6);
    outer.network = network;
    if target.flags & target::GUE != 0 {
        outer.udp = inner.udp(target);
    }
    Some(())
}
