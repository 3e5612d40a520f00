//! The load balancer stage: decides what happens to every packet to a VIP, on balancers and on backends.
//!
//! A settled ring slot needs no state, so every node chooses the same backend. `docs/design/balancer.md` describes the search in the others.

pub mod agentless;
pub mod choice;
pub mod claims;
mod clients;
mod delivery;
pub mod forwarded;
pub mod hash;
mod identify;
mod oversize;
mod own_flows;
mod ping;
mod search;
mod segment;
pub mod strays;

use aya_ebpf::bindings::xdp_action::{XDP_ABORTED, XDP_DROP, XDP_PASS, XDP_TX};
use aya_ebpf::bindings::xdp_md;
use sluice_abi::{
    AddressEntry, Counted, Feature, HopState, NO_BACKEND, Service, Stat, Target, kind, role, signal,
};

use crate::constants::enabled;
use crate::count::{count, count_stat};
use crate::image::Image;
use crate::packet::{Packet, SPECIAL};
use crate::scratch;
use crate::tunnel::encapsulate::encapsulate;
use choice::Choice;
use hash::hash_flow;
use search::Receiver;
use segment::is_syn;

/// Balances a packet if it goes to a VIP. Returns a [`Choice`].
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn balance(context: *mut xdp_md, packet: *mut Packet) -> u64 {
    // SAFETY: the caller passes a valid packet. The verifier requires the null check.
    let Some(packet) = (unsafe { packet.as_mut() }) else { return 0 };
    // Older kernels verify this function whether it is called or not.
    if !enabled(Feature::Balancer) {
        return 0;
    }

    choose(context, packet).unwrap_or(Choice::NONE).0
}

/// Chooses the backend of a packet, and sends the packet there. Returns `None` for a packet that goes on to this node.
#[inline(always)]
fn choose(context: *mut xdp_md, packet: &mut Packet) -> Option<Choice> {
    let image = Image::current()?;
    let vip = image.vip(packet.destination)?;
    if packet.poses_as_v4(packet.destination) {
        return None;
    }

    let shows_its_flow = packet.fragment == kind::WHOLE && packet.destination_port & SPECIAL == 0;
    if packet.malformed != 0 || (!shows_its_flow && identify::identify_flow(context, packet) == 0) {
        return handle_without_flow(context, packet, vip);
    }

    let Some(service) = image.service(vip, packet.protocol, packet.destination_port) else {
        return Some(count_without_backend(packet, vip.slot, XDP_DROP));
    };
    if is_delivered(packet) || service.roles & role::BALANCED == 0 {
        return handle_as_backend(context, packet, service);
    }

    let mut hash = hash_flow(packet, service.roles);
    let slot = image.slot(service, hash);
    if slot.first() == NO_BACKEND {
        count_stat(packet, Stat::NoBackend);
    }
    let Receiver { number, signal } = if slot.is_settled() {
        Receiver { number: slot.first(), signal: signal::NONE }
    } else if let Some(receiver) = search::remembered(packet, image) {
        receiver
    } else {
        let receiver = search::next_receiver(context, packet, image, service, slot);
        // The frame has no room to keep the hash during the search.
        hash = hash_flow(packet, service.roles);
        receiver
    };
    if number == NO_BACKEND {
        return Some(count_without_backend(packet, service.slot as u32, XDP_DROP));
    }

    let target = image.target(service, number);
    let (verdict, counted) = forward(context, packet, service, target, hash as u32, signal);
    count_outcome(packet, target.slot as u32, counted);
    Some(Choice::new(verdict, target.slot as u32, target.index))
}

/// Whether a balancer sent the packet to this node as its backend.
#[inline(always)]
fn is_delivered(packet: &Packet) -> bool {
    packet.decapsulated != 0 && packet.decapsulated != signal::RETURNED
}

/// Answers ping, and drops any other packet without a flow. Passing such a packet would expose the node's other services, or
/// send it back to the router in a loop.
#[inline(always)]
fn handle_without_flow(context: *mut xdp_md, packet: &Packet, vip: &AddressEntry) -> Option<Choice> {
    let is_for_stack = is_delivered(packet) || vip.roles & role::BALANCED == 0;
    if ping::is_request(packet) {
        if is_for_stack {
            return None;
        }
        let verdict = ping::answer_ping(context, packet);
        return Some(count_without_backend(packet, vip.slot, verdict));
    }

    // The stack can reassemble a later fragment only if the first fragment was allowed.
    if is_for_stack && packet.is_later_fragment() {
        return None;
    }
    Some(count_without_backend(packet, vip.slot, XDP_DROP))
}

/// Keeps the packet, or returns it to a balancer that asked about a flow that this node does not have.
#[inline(always)]
fn handle_as_backend(context: *mut xdp_md, packet: &Packet, service: &Service) -> Option<Choice> {
    let is_kept = match signal::without_flag(packet.decapsulated) {
        signal::ASK => search::claims(context, packet, service),
        signal::ASK_CLIENT if is_syn(packet) => clients::knows_client(packet),
        _ => true,
    };
    if is_kept {
        delivery::record(context, packet, service, packet.decapsulated);
        return None;
    }

    let entropy = hash_flow(packet, service.roles) as u32;
    let verdict = encapsulate(context, packet, scratch::tunnel_sender()?, entropy, signal::RETURNED);
    // The counter `Next` records a packet that was returned to its balancer.
    let (verdict, counted) =
        if verdict == XDP_TX { (XDP_TX, Counted::Next) } else { (XDP_DROP, Counted::Drop) };
    count_outcome(packet, service.slot as u32, counted);
    Some(Choice::new(verdict, service.slot as u32, NO_BACKEND))
}

/// Sends the packet to the target. Returns the verdict, and the outcome that the target's counter records.
#[inline(always)]
fn forward(
    context: *mut xdp_md,
    packet: &Packet,
    service: &Service,
    target: &Target,
    entropy: u32,
    signal: u32,
) -> (u32, Counted) {
    if target.hop.state == HopState::Local as u8 {
        delivery::record(context, packet, service, signal);
        return (XDP_PASS, Counted::Pass);
    }
    if target.hop.state != HopState::Resolved as u8 {
        return refuse(packet, Stat::NoNextHop);
    }
    // A packet that came out of a tunnel has already had its hop counted.
    if packet.hop_limit <= 1 && packet.decapsulated == 0 {
        return refuse(packet, Stat::HopLimitExceeded);
    }

    let tunnel_length = packet.end - packet.network + target.overhead();
    let is_oversize = tunnel_length > target.hop.mtu as u32;
    let follows_oversize_fragment = packet.fragment != kind::WHOLE
        && identify::follows_oversize(context, packet, is_oversize as u32) != 0;
    if is_oversize || follows_oversize_fragment {
        let verdict = oversize::handle_oversize(context, packet, target, entropy, signal);
        // The agent fragments this packet and sends it on.
        if verdict == XDP_PASS {
            return (verdict, Counted::Pass);
        }
        count_outcome(packet, service.slot as u32, Counted::Oversize);
        count_stat(packet, Stat::Oversize);
        return (verdict, Counted::Drop);
    }

    match encapsulate(context, packet, target, entropy, signal) {
        XDP_ABORTED => refuse(packet, Stat::NoNextHop),
        verdict => {
            count_stat(packet, Stat::Transmitted);
            (verdict, Counted::Pass)
        }
    }
}

/// Counts a packet for which no backend was chosen.
#[inline(always)]
fn count_without_backend(packet: &Packet, slot: u32, verdict: u32) -> Choice {
    count_outcome(packet, slot, if verdict == XDP_DROP { Counted::Drop } else { Counted::Pass });
    Choice::new(verdict, slot, NO_BACKEND)
}

/// The stage's paths share this copy of [`count`], which keeps the program small. The result is unused.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn count_outcome(packet: *const Packet, slot: u32, counted: Counted) -> u32 {
    // SAFETY: the caller passes a valid packet. The verifier requires the null check.
    let Some(packet) = (unsafe { packet.as_ref() }) else { return 0 };
    // Older kernels verify this function whether it is called or not.
    if !enabled(Feature::Balancer) {
        return 0;
    }

    count(packet, slot, counted);
    1
}

#[inline(always)]
fn refuse(packet: &Packet, stat: Stat) -> (u32, Counted) {
    count_stat(packet, stat);
    (XDP_DROP, Counted::Drop)
}
