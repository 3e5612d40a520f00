//! Searches the backends for the flow of a packet in an unsettled ring slot.
//!
//! The balancer asks the backends that the slot names, then itself, and then all others. A returned packet continues
//! behind the backend that returned it, unless the image has changed meanwhile. A new image can have another order, so the search then restarts.

use aya_ebpf::bindings::xdp_md;
use sluice_abi::handshake::TICK_SHIFT;
use sluice_abi::search::{self, ASKS_PER_SECOND, BURST, Header, MAX_BITS, NAMED};
use sluice_abi::{Feature, HopState, NO_BACKEND, Service, Slot, Target, role, signal, target};

use super::agentless::{self, Answer};
use super::clients::knows_client;
use super::own_flows::has_own_flow;
use super::segment::is_syn;
use crate::balancer_scratch::{Rate, SearchedImage, Step};
use crate::barrier::{opaque, range_without_unrolling};
use crate::clock::coarse_ns;
use crate::constants::enabled;
use crate::image::Image;
use crate::maps::SEARCHES;
use crate::packet::connection::SEARCHED;
use crate::packet::{Packet, protocol};
use crate::scratch;
use crate::tunnel::headers::words;

const SEARCH_RATE: Rate = Rate { per_second: ASKS_PER_SECOND, burst: BURST };
/// The search has yet to reach the backend that has returned the packet, and continues behind it.
const RESUMED: u32 = 1;
/// The search is for the client of a SYN, and uses the port's second list of backends.
const FOR_CLIENT: u32 = 2;
/// A backend has returned the packet, and need not get it again at once. The fast path's searches have no mark, and rely on that.
const RETURNED: u32 = 4;

/// The target that gets a packet next.
#[derive(Clone, Copy)]
pub struct Receiver {
    /// The target's number, or `NO_BACKEND` for a SYN that cannot be recorded.
    pub number: u16,
    /// The signal of the tunnel's outer header.
    pub signal: u32,
}

/// Takes one step of the search.
#[inline(always)]
pub fn next_receiver(
    context: *mut xdp_md,
    packet: &Packet,
    image: Image,
    service: &Service,
    slot: Slot,
) -> Receiver {
    // Four 16-bit target numbers. The lowest takes the packets that no backend claims, and the other three are asked in turn.
    let fallbacks = image.previous(service, slot.position());
    let mut mode = begin_step(packet, service, fallbacks, image.header().version);
    let this_node = if service.holders == 0 { NO_BACKEND } else { Header(image.holder(service, 0)).own() };
    let mut number = slot.first();
    // The targets to ask next, 16 bits each from the lowest: the three that the slot names, and then this node.
    let mut waiting = fallbacks >> 16 | (this_node as u64) << 48;
    if mode & FOR_CLIENT != 0 || service.roles & role::EARLIER_FIRST != 0 {
        number = (fallbacks >> 48) as u16;
        waiting = fallbacks >> 32 & 0xffff
            | fallbacks & 0xffff_0000
            | (slot.first() as u64) << 32
            | (this_node as u64) << 48;
    }
    for _ in 0..=NAMED {
        // No other target than the first owns the slot.
        let stray_flag = if number == slot.first() { first_flag(slot) } else { signal::STRAY };
        let target = image.target(service, number);
        match number {
            NO_BACKEND => {}
            _ if mode & RETURNED != 0 && is_sender(target) => mode &= FOR_CLIENT,
            _ if mode & RESUMED != 0 => {}
            _ if mode & FOR_CLIENT != 0 => {
                if target.flags & target::KEEPS_CLIENTS != 0
                    && (target.hop.state != HopState::Local as u8 || knows_client(packet))
                {
                    return Receiver { number, signal: signal::ASK_CLIENT | stray_flag };
                }
            }
            _ if target.hop.state == HopState::Local as u8 => {
                if claims(context, packet, service) {
                    return Receiver { number, signal: stray_flag };
                }
            }
            _ if target.flags & target::RETURNS != 0 => {
                return Receiver { number, signal: signal::ASK | stray_flag };
            }
            _ => match agentless::has_connection(context, packet, agentless::id(target)) {
                Answer::NO => {}
                Answer::YES => return Receiver { number, signal: signal::NONE },
                // This is `Answer::NO_ROOM`.
                _ => return Receiver { number: NO_BACKEND, signal: signal::NONE },
            },
        }
        number = waiting as u16;
        waiting >>= 16;
    }

    let packed = among_all(service, image.header().version, fallbacks, slot.first() as u32, mode);

    let seeks_client = mode & FOR_CLIENT != 0;
    match packed >> 16 {
        signal::ASK if seeks_client => {
            Receiver { number: packed as u16, signal: signal::ASK_CLIENT | signal::STRAY }
        }
        // The client is new. A backend keeps any SYN that comes with `ASK`.
        _ if seeks_client => Receiver { number: slot.first(), signal: signal::ASK | first_flag(slot) },
        signal::ASK => Receiver { number: packed as u16, signal: signal::ASK | signal::STRAY },
        // A datagram that no backend claims begins a new flow.
        _ if packet.protocol == protocol::UDP && slot.has_substitute() => {
            Receiver { number: slot.first(), signal: signal::QUIET | signal::STRAY }
        }
        _ if packet.protocol == protocol::UDP => Receiver { number: slot.first(), signal: signal::NONE },
        signal => Receiver { number: packed as u16, signal },
    }
}

/// Updates the records that a step of the search needs. Returns the step's flags: [`RESUMED`], [`FOR_CLIENT`] and [`RETURNED`].
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn begin_step(
    packet: *const Packet,
    service: *const Service,
    fallbacks: u64,
    version: u64,
) -> u32 {
    // SAFETY: the caller passes valid pointers. The verifier requires the null checks.
    let (Some(packet), Some(service)) = (unsafe { (packet.as_ref(), service.as_ref()) }) else { return 0 };
    // Older kernels verify this function whether it is called or not.
    if !enabled(Feature::Balancer) {
        return 0;
    }

    let mut mode = 0;
    let has_same_image = renew_mark(packet, version);
    if packet.decapsulated == signal::RETURNED {
        mode = if has_same_image { RETURNED | RESUMED } else { RETURNED };
    }
    if is_syn(packet) {
        agentless::forget_earlier(packet, service, fallbacks);
        if service.roles & role::FOLLOWS_CLIENTS != 0 {
            mode |= FOR_CLIENT;
        }
    }
    mode
}

/// Marks the packet's flow with the image's version. Returns whether it had that mark already.
#[inline(always)]
fn renew_mark(packet: &Packet, version: u64) -> bool {
    let position = search::mark_position(packet.source[1], packet.source_port);
    let Some(mark) = SEARCHES.get_ptr_mut(position) else { return true };
    // SAFETY: an aligned word, which other CPUs may overwrite.
    let is_current = unsafe { mark.read_volatile() } == version;
    // A write would take the cache line from the other CPUs.
    if !is_current {
        // SAFETY: as above.
        unsafe { mark.write_volatile(version) };
    }
    is_current
}

/// Whether this node keeps a packet about which it is asked.
#[inline(always)]
pub fn claims(context: *mut xdp_md, packet: &Packet, service: &Service) -> bool {
    has_own_flow(context, packet) != 0 || (follows_datagrams(packet, service) && knows_client(packet))
}

/// Whether the packet is a datagram that begins a new session on the node that has served its client.
#[inline(always)]
pub fn follows_datagrams(packet: &Packet, service: &Service) -> bool {
    service.roles & role::FOLLOWS_CLIENTS != 0 && packet.protocol == protocol::UDP
}

/// Returns the flag for a packet to the slot's first target.
#[inline(always)]
fn first_flag(slot: Slot) -> u32 {
    if slot.has_substitute() { signal::STRAY } else { 0 }
}

/// Stores the result of a search that ran before the rules, so that the packet is not searched for twice.
#[inline(always)]
pub fn remember(image: Image, Receiver { number, signal }: Receiver) {
    if let Some(scratch) = scratch::balancer() {
        // SAFETY: the element is this CPU's own while the program runs.
        unsafe { (*scratch).step = Step { version: image.header().version, target: number.into(), signal } };
    }
}

/// Returns what [`remember`] has stored for this packet, unless the image has changed since.
#[inline(always)]
pub fn remembered(packet: &Packet, image: Image) -> Option<Receiver> {
    if packet.connection & SEARCHED == 0 {
        return None;
    }
    // SAFETY: the element is this CPU's own while the program runs.
    let step = unsafe { &(*scratch::balancer()?).step };
    (step.version == image.header().version)
        .then_some(Receiver { number: step.target as u16, signal: step.signal })
}

/// Whether the current tunnel packet came from this target.
#[inline(always)]
fn is_sender(target: &Target) -> bool {
    scratch::tunnel_sender().is_some_and(|sender| {
        let sender = words(&sender.address);
        let backend = words(&target.address);
        sender[0] == backend[0] && sender[1] == backend[1]
    })
}

/// Continues the search beyond the backends that the slot names. Returns a [`Receiver`] in one word: the signal in the high
/// half, and the target's number in the low half.
///
/// `mode` has the flags [`RESUMED`] and [`FOR_CLIENT`].
///
/// The slot's last receiver takes a packet that no backend claims. It may reset the connection only if the search was complete.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn among_all(
    service: *const Service,
    version: u64,
    fallbacks: u64,
    first: u32,
    mode: u32,
) -> u32 {
    let last_receiver = fallbacks as u16 as u32;
    let last_receiver_without_reset = signal::QUIET << 16 | last_receiver;
    // SAFETY: the caller passes a valid port. The verifier requires the null check.
    let Some(service) = (unsafe { service.as_ref() }).filter(|_| enabled(Feature::Balancer)) else {
        return last_receiver;
    };

    // The port's offsets are valid only in the caller's image.
    let Some(image) = Image::current().filter(|image| image.header().version == version) else {
        return last_receiver_without_reset;
    };
    // SAFETY: the element is this CPU's own while the program runs.
    let Some(scratch) = scratch::balancer().map(|scratch| unsafe { &mut *scratch }) else {
        return last_receiver_without_reset;
    };

    if service.holders != 0 {
        let is_resumed = mode & RESUMED != 0;
        let list = if mode & FOR_CLIENT == 0 { 0 } else { Header(image.holder(service, 0)).span() + 1 };
        let after = if is_resumed { search::entry(words(&scratch.sender.address), NO_BACKEND) } else { 0 };
        // The slot's first target replaces the last receiver in the lowest 16 bits.
        let already_asked = fallbacks & !0xffff | first as u64;
        let next = next_holder(image, service, list, after, already_asked);
        if next != NO_BACKEND {
            let holder_count = Header(image.holder(service, list)).count() as u64;
            let may_ask = is_resumed || scratch.searching.take_many(holder_count, SEARCH_RATE);
            return if may_ask { signal::ASK << 16 | next as u32 } else { last_receiver_without_reset };
        }

        // A packet that shares its mark may have skipped a backend when the order changed.
        let now = coarse_ns();
        if scratch.searched_image.version != version {
            scratch.searched_image = SearchedImage { version, since_ns: now };
        }
        let image_age_ticks = now.wrapping_sub(scratch.searched_image.since_ns) >> TICK_SHIFT;
        if image_age_ticks == 0 {
            return last_receiver_without_reset;
        }
    }
    if service.roles & role::INCOMPLETE != 0 { last_receiver_without_reset } else { last_receiver }
}

/// Returns the first target whose entry is above `after` and that is not among the `named` ones, or `NO_BACKEND`. `list` is the
/// position of the list's header.
#[inline(always)]
fn next_holder(image: Image, service: &Service, list: u32, after: u64, named: u64) -> u16 {
    let mut position = list;
    let mut step = Header(image.holder(service, list)).span();
    // The binary search has no branches for the verifier to walk.
    for _ in range_without_unrolling(MAX_BITS) {
        step >>= 1;
        let entry = image.holder(service, position + step);
        let is_too_far = opaque(after.wrapping_sub(entry) >> 63) as u32;
        // The mask has all bits set unless the entry is above `after`.
        position += step & is_too_far.wrapping_sub(1);
    }

    for skipped in range_without_unrolling(NAMED as u32 + 1) {
        let number = image.holder(service, position + 1 + skipped as u32) as u16;
        if number == NO_BACKEND || (0..NAMED).all(|index| (named >> (16 * index)) as u16 != number) {
            return number;
        }
    }
    NO_BACKEND
}
