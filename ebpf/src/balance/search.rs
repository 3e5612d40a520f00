//! Searches the backends for the flow of a packet in an unsettled ring slot.
//!
//! The balancer asks the backends that the slot names, then itself, and then all others. It keeps no state: a returned packet continues
//! behind the backend that returned it.

use aya_ebpf::bindings::xdp_md;
use sluice_abi::handshake::TICK_SHIFT;
use sluice_abi::search::{self, ASKS_PER_SECOND, BURST, Header, MAX_BITS, NAMED};
use sluice_abi::{Feature, HopState, NO_BACKEND, Service, Slot, Target, role, signal, target};

use super::agentless::{self, Answer};
use super::own_flows::has_own_flow;
use super::segment::is_syn;
use crate::balancer_scratch::Step;
use crate::barrier::{opaque, rolled};
use crate::clock::coarse_ns;
use crate::constants::enabled;
use crate::image::Image;
use crate::packet::connection::SEARCHED;
use crate::packet::{Packet, protocol};
use crate::scratch;
use crate::tunnel::headers::words;

/// Returns the packet's next target and signal. The target is `NO_BACKEND` for a SYN that cannot be recorded.
#[inline(always)]
pub fn next_receiver(
    context: *mut xdp_md,
    packet: &Packet,
    image: Image,
    service: &Service,
    slot: Slot,
) -> (u16, u32) {
    let list = image.previous(service, slot.position());
    if is_syn(packet) {
        agentless::forget_earlier(packet, service, list);
    }
    let mut skips = packet.decapsulated == signal::RETURNED;
    let own = if service.holders == 0 { NO_BACKEND } else { Header(image.holder(service, 0)).own() };
    let mut number = slot.first();
    let mut rest = list >> 16 | (own as u64) << 48;
    let mut flag = if slot.has_substitute() { signal::STRAY } else { 0 };
    for _ in 0..=NAMED {
        let target = image.target(service, number);
        match number {
            NO_BACKEND => {}
            _ if skips => skips = !is_sender(target),
            _ if target.hop.state == HopState::Local as u8 => {
                if has_own_flow(context, packet) != 0 {
                    return (number, flag);
                }
            }
            _ if target.flags & target::RETURNS != 0 => return (number, signal::ASK | flag),
            _ => match agentless::has_connection(context, packet, agentless::id(target)) {
                Answer::NO => {}
                Answer::YES => return (number, signal::NONE),
                _ => return (NO_BACKEND, signal::NONE),
            },
        }
        number = rest as u16;
        rest >>= 16;
        flag = signal::STRAY;
    }
    let found = among_all(service, image.header().version, list, slot.first() as u32, skips as u32);
    match found >> 16 {
        signal::ASK => (found as u16, signal::ASK | signal::STRAY),
        // A datagram that no backend claims begins a new flow.
        _ if packet.protocol == protocol::UDP && slot.has_substitute() => {
            (slot.first(), signal::QUIET | signal::STRAY)
        }
        _ if packet.protocol == protocol::UDP => (slot.first(), signal::NONE),
        signal => (found as u16, signal),
    }
}

/// Stores the result of a search that ran before the rules, so that the packet is not searched for twice.
#[inline(always)]
pub fn remember(image: Image, target: u16, signal: u32) {
    if let Some(scratch) = scratch::balancer() {
        // SAFETY: the element is this CPU's own while the program runs.
        unsafe { (*scratch).step = Step { version: image.header().version, target: target.into(), signal } };
    }
}

/// Returns what [`remember`] has stored for this packet, unless the image has changed since.
#[inline(always)]
pub fn remembered(packet: &Packet, image: Image) -> Option<(u16, u32)> {
    if packet.connection & SEARCHED == 0 {
        return None;
    }
    // SAFETY: the element is this CPU's own while the program runs.
    let step = unsafe { &(*scratch::balancer()?).step };
    (step.version == image.header().version).then_some((step.target as u16, step.signal))
}

#[inline(always)]
fn is_sender(target: &Target) -> bool {
    scratch::tunnel_sender().is_some_and(|sender| {
        let (sender, backend) = (words(&sender.address), words(&target.address));
        sender[0] == backend[0] && sender[1] == backend[1]
    })
}

/// Continues the search beyond the backends that the slot names. Returns the signal above the target's number.
///
/// The slot's last receiver takes a packet that no backend claims. It may reset the connection only if the search was complete.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn among_all(
    service: *const Service,
    version: u64,
    list: u64,
    first: u32,
    has_begun: u32,
) -> u32 {
    let (last, quietly) = (list as u16 as u32, signal::QUIET << 16 | list as u16 as u32);
    // SAFETY: the caller passes a valid port. The verifier requires the null check.
    let Some(service) = (unsafe { service.as_ref() }).filter(|_| enabled(Feature::Balancer)) else {
        return last;
    };
    // The port's offsets are valid only in the caller's image.
    let Some(image) = Image::current().filter(|image| image.header().version == version) else {
        return quietly;
    };
    // SAFETY: the element is this CPU's own while the program runs.
    let Some(scratch) = scratch::balancer().map(|scratch| unsafe { &mut *scratch }) else { return quietly };
    if service.holders != 0 {
        let after =
            if has_begun != 0 { search::entry(words(&scratch.sender.address), NO_BACKEND) } else { 0 };
        let next = next_holder(image, service, after, list & !0xffff | first as u64);
        if next != NO_BACKEND {
            let count = Header(image.holder(service, 0)).count() as u64;
            let may_ask = has_begun != 0 || scratch.searching.take_many(count, ASKS_PER_SECOND, BURST);
            return if may_ask { signal::ASK << 16 | next as u32 } else { quietly };
        }
        // A packet that was on its way when the order changed may have skipped a backend.
        let now = coarse_ns();
        if scratch.image[0] != version {
            scratch.image = [version, now];
        }
        if now.wrapping_sub(scratch.image[1]) >> TICK_SHIFT == 0 {
            return quietly;
        }
    }
    if service.roles & role::INCOMPLETE != 0 { quietly } else { last }
}

/// Returns the first target whose entry is above `after` and that is not among the `named` ones, or `NO_BACKEND`.
#[inline(always)]
fn next_holder(image: Image, service: &Service, after: u64, named: u64) -> u16 {
    let (mut position, mut step) = (0, Header(image.holder(service, 0)).span());
    // The binary search has no branches for the verifier to walk.
    for _ in rolled(MAX_BITS) {
        step >>= 1;
        position += step
            & (opaque(after.wrapping_sub(image.holder(service, position + step)) >> 63) as u32)
                .wrapping_sub(1);
    }
    for skipped in rolled(NAMED as u32 + 1) {
        let number = image.holder(service, position + 1 + skipped as u32) as u16;
        if number == NO_BACKEND || (0..NAMED).all(|place| (named >> (16 * place)) as u16 != number) {
            return number;
        }
    }
    NO_BACKEND
}
