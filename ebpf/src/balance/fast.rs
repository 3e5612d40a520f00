//! The balancer's fast path. It is compiled as a program of its own, and the agent copies its instructions into the generated fast
//! path (`node-agent/datapath/src/load/fast_path/`), so it must not call other functions of the object.
//!
//! The generated code has checked that the frame is unfragmented and well-formed TCP or UDP, and that filters pass it.

mod network;

use aya_ebpf::bindings::xdp_action::{XDP_DROP, XDP_PASS, XDP_TX};
use aya_ebpf::helpers::{bpf_redirect, bpf_xdp_adjust_head};
use sluice_abi::{Counted, DEFER, Feature, HopState, NO_BACKEND, Stat, Target, role, signal, target};

use super::connections;
use super::hash::Flow;
use crate::constants::enabled;
use crate::count::{count_live, count_live_stat};
use crate::frame::{Context, Frame, interface};
use crate::image::Image;
use crate::packet::protocol;
use crate::parse::{Ipv4, Ipv6};
use crate::tunnel::headers::{self, Inner};
use crate::tunnel::inner_sum::implied_sum;
use network::Network;

#[repr(C, packed)]
struct Headers<Network, Transport> {
    first_macs: u64,
    last_macs: u32,
    ether_type: u16,
    network: Network,
    transport: Transport,
}

/// Returns an XDP action, or `DEFER` having changed nothing. `image` is the current balancer image.
#[unsafe(no_mangle)]
#[unsafe(link_section = "xdp.frags")]
pub extern "C" fn sluice_balance(context: *mut Context, image: *const u8) -> u32 {
    balance(Frame::new(context), Image::at_address(image)).unwrap_or(DEFER)
}

#[inline(always)]
fn balance(frame: Frame, image: Image) -> Option<u32> {
    // SAFETY: the headers lie within the frame, and they are packed.
    let v4 = unsafe { &mut *frame.header::<Headers<Ipv4, [u16; 2]>>(0)? };
    if v4.ether_type == headers::ether_type_of(false) {
        return balance_as(frame, image, v4);
    }
    // The compiled pipeline balances frames with a VLAN tag.
    (v4.ether_type == headers::ether_type_of(true)).then_some(())?;
    // SAFETY: as above.
    balance_as(frame, image, unsafe { &mut *frame.header::<Headers<Ipv6, [u16; 2]>>(0)? })
}

#[inline(always)]
fn balance_as<N: Network>(frame: Frame, image: Image, packet: &mut Headers<N, [u16; 2]>) -> Option<u32> {
    // SAFETY: both IP headers are packed, so the reference needs no alignment.
    let network = unsafe { &mut *(&raw mut packet.network) };
    let destination = network.destination()?;
    let Some(vip) = image.vip(destination) else { return Some(XDP_PASS) };
    let [source_port, destination_port] = { packet.transport }.map(|port| u16::from_be(port) as u32);
    let protocol = network.protocol();
    let service = image
        .service(vip, protocol, destination_port)
        .filter(|service| service.roles & role::BALANCED != 0)?;
    let flow = Flow { source: network.source(), destination, source_port, destination_port, protocol };
    let hash = flow.ring_hash(service);
    let (current, previous) = image.slot(service, hash);
    let (mut target, mut signal) =
        (image.target(service, Some(current).filter(|number| *number != NO_BACKEND)?), signal::NONE);
    if previous != 0 {
        (target.hop.state != HopState::Local as u8 && protocol == protocol::TCP).then_some(())?;
        if target.flags & target::RETURNS != 0 {
            signal = signal::ASK;
        } else if !connections::is_recorded(&flow, tcp_flags::<N>(frame)?, connections::id(target))? {
            // The compiled program asks any further backends.
            (service.holders | service.roles & role::INCOMPLETE == 0).then_some(())?;
            let older = image.previous(service, previous);
            target =
                image.target(service, Some(older as u16).filter(|_| (older >> 16) as u16 == NO_BACKEND)?);
        }
    }
    let (size, hop) = (network.size(), &target.hop);
    if hop.state != HopState::Resolved as u8 {
        // Only the compiled program records deliveries.
        (hop.state == HopState::Local as u8 && !enabled(Feature::Deliveries)).then_some(())?;
        count_live(target.slot as u32, Counted::Pass, frame.first_length());
        return Some(XDP_PASS);
    }
    (hop.tag == 0 && size + target.overhead() <= hop.mtu as u32).then_some(())?;
    let class = network.forward()?;
    count_live(target.slot as u32, Counted::Pass, frame.first_length());
    let sum = implied_sum(frame, headers::ETHERNET, N::IS_V6, target);
    let inner = Inner { is_v6: N::IS_V6, size, class, entropy: hash as u32, signal, sum };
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
fn tcp_flags<N>(frame: Frame) -> Option<u32> {
    // SAFETY: the headers lie within the frame, and they are packed.
    Some(unsafe { (*frame.header::<Headers<N, [u8; 14]>>(0)?).transport[13] } as u32)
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
    let outer = unsafe { &mut *frame.header::<Headers<N, u64>>(0)? };
    (outer.first_macs, outer.last_macs) = headers::macs(target);
    (outer.ether_type, outer.network) = (headers::ether_type_of(is_v6), network);
    if target.flags & target::GUE != 0 {
        outer.transport = inner.udp(target);
    }
    Some(())
}
