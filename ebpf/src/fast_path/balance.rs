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

#[repr(C, packed)]
struct Outer<Network> {
    first_macs: u64,
    last_macs: u32,
    ether_type: u16,
    network: Network,
    udp: u64,
}

/// The headers have the shape of UDP, also for TCP.
#[inline(always)]
pub fn balance(passage: Passage, image: *const u8) -> u32 {
    let length = passage.length();
    match forward(Frame::new(passage.context), Image::at_address(image), passage.headers) {
        Some(verdict) => passage.finish(length, verdict),
        None => passage.resume(),
    }
}

/// Returns the verdict, or `None` having changed nothing.
#[inline(always)]
fn forward(frame: Frame, image: Image, packet: Headers) -> Option<u32> {
    let (shape, destination) = (packet.shape, packet.address(packet.shape.destination()));
    // SAFETY: the EtherType lies within the frame.
    let is_untagged =
        unsafe { frame.header::<u16>(12)?.read_unaligned() } == headers::ether_type_of(shape.is_v6);
    (is_untagged && !(shape.is_v6 && poses_as_v4(destination))).then_some(())?;
    let Some(vip) = image.vip(destination) else { return Some(XDP_PASS) };
    let [source_port, destination_port] = [shape.source_port(), shape.destination_port()]
        .map(|port| u16::from_be(packet.read(port.offset)) as u32);
    let protocol = packet.last_byte(shape.protocol()) as u32;
    let service = image
        .service(vip, protocol, destination_port)
        .filter(|service| service.roles & role::BALANCED != 0)?;
    let flow =
        Flow { source: packet.address(shape.source()), destination, source_port, destination_port, protocol };
    let hash = flow.ring_hash(service);
    let slot = image.slot(service, hash);
    if slot.first() == NO_BACKEND {
        return None;
    }
    let mut target = image.target(service, slot.first());
    let mut signal = signal::NONE;
    if !slot.is_settled() {
        if target.hop.state == HopState::Local as u8 || slot.has_substitute() {
            return None;
        }
        if target.flags & target::RETURNS != 0 {
            signal = signal::ASK;
        } else if protocol != protocol::TCP {
            return None;
        } else if !agentless::is_recorded(&flow, tcp_flags(frame, packet)?, agentless::id(target))? {
            let older = image.previous(service, slot.position());
            // The pipeline asks any further backends.
            if service.holders | service.roles & role::INCOMPLETE != 0 || (older >> 16) as u16 != NO_BACKEND {
                return None;
            }
            target = image.target(service, older as u16);
        }
    }
    let (size, hop) = (packet.size(), &target.hop);
    if hop.state != HopState::Resolved as u8 {
        // Only the pipeline records deliveries.
        (hop.state == HopState::Local as u8 && !enabled(Feature::Deliveries)).then_some(())?;
        count_live(target.slot as u32, Counted::Pass, frame.first_length());
        return Some(XDP_PASS);
    }
    (hop.tag == 0 && size + target.overhead() <= hop.mtu as u32).then_some(())?;
    let class = count_hop(packet)?;
    count_live(target.slot as u32, Counted::Pass, frame.first_length());
    let sum = implied_sum(frame, headers::ETHERNET, shape.is_v6, target);
    let inner = Inner { is_v6: shape.is_v6, size, class, entropy: hash as u32, signal, sum };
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
    // SAFETY: the byte lies within the frame.
    Some(unsafe { *frame.header::<u8>(headers::ETHERNET + packet.shape.transport() as usize + 13)? } as u32)
}

/// Decrements the hop limit and returns the traffic class. It changes nothing if no hop is left.
#[inline(always)]
fn count_hop(packet: Headers) -> Option<u32> {
    let at = packet.shape.hop_limit().offset;
    let left = packet.read::<u8>(at).checked_sub(1).filter(|left| *left > 0)?;
    if packet.shape.is_v6 {
        packet.write(at, [left]);
        return Some(u32::from_be(packet.read(0)) >> 20 & 0xff);
    }
    packet.write(at, [decrement_ttl(packet.read(at))]);
    Some(packet.read::<u8>(1).into())
}

#[inline(always)]
fn encapsulate(frame: Frame, inner: &Inner, target: &Target) -> Option<()> {
    // SAFETY: the kernel provides a valid context.
    (unsafe { bpf_xdp_adjust_head(frame.context(), -(target.overhead() as i32)) } == 0).then_some(())?;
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
    (outer.first_macs, outer.last_macs) = headers::macs(target);
    (outer.ether_type, outer.network) = (headers::ether_type_of(is_v6), network);
    if target.flags & target::GUE != 0 {
        outer.udp = inner.udp(target);
    }
    Some(())
}
