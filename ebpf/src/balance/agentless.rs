//! Records the TCP connections of backends without an agent. Only they need this module, because a balancer cannot ask them.
//!
//! The balancer records the connections that begin in an unsettled slot, in tables of fixed size. It does not see the backend's
//! answers, so a record can be stale. A new SYN removes such a record, and a closed one matches only its own sequence numbers.

mod handshakes;

use aya_ebpf::bindings::xdp_md;
use sluice_abi::search::NAMED;
use sluice_abi::{Feature, NO_BACKEND, Service, Target, handshake, target};

use super::hash::Flow;
use super::segment::{FIN, RST, SYN, Segment, flags, is_syn};
use crate::barrier::range_without_unrolling;
use crate::constants::{enabled, limit_seed};
use crate::hash::mix;
use crate::image::Image;
use crate::maps::CONNECTIONS;
use crate::packet::{Packet, protocol};
use crate::tunnel::headers::words;

/// The results of [`has_connection`]. A global function returns a plain number.
pub struct Answer;

impl Answer {
    pub const NO: u32 = 0;
    pub const YES: u32 = 1;
    /// The SYN cannot be recorded, so another backend would reset its handshake. The client repeats a dropped SYN instead.
    pub const NO_ROOM: u32 = 2;
}

/// Returns the `backend` argument of this module's functions.
#[inline(always)]
pub fn id(target: &Target) -> u64 {
    let [high, low] = words(&target.address);
    mix(mix(0, high), low)
}

/// Returns an [`Answer`]. It is yes if the packet opens a connection, which is then recorded for `backend`, or belongs to one that `backend` has.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn has_connection(context: *mut xdp_md, packet: *const Packet, backend: u64) -> u32 {
    // SAFETY: the caller passes a valid packet. The verifier requires the null check.
    let Some(packet) = (unsafe { packet.as_ref() }) else { return Answer::NO };
    // Older kernels verify this function whether it is called or not.
    if !enabled(Feature::Balancer) || packet.protocol != protocol::TCP {
        return Answer::NO;
    }

    let key = packet_key(packet, backend);
    if is_syn(packet) {
        // The entry of a SYN is the key itself.
        return if handshakes::store(key, key) { Answer::YES } else { Answer::NO_ROOM };
    }
    if update_record(context, packet, key) { Answer::YES } else { Answer::NO }
}

/// Returns whether a live connection is recorded for `backend`, or `None` if the packet may change the record.
#[inline(always)]
pub fn is_recorded(flow: &Flow, flags: u32, backend: u64) -> Option<bool> {
    if flags & (SYN | FIN | RST) != 0 {
        return None;
    }
    let key = key(flow, backend);
    if CONNECTIONS.get_ptr(&key).is_some() {
        return Some(true);
    }
    // The connection is opening or closing, so the packet may change its record.
    if handshakes::entry(key).is_some() {
        return None;
    }
    Some(false)
}

/// Removes the records of an earlier connection with the SYN's ports, for the listed backends. `list` holds 16-bit target numbers.
#[inline(always)]
pub fn forget_earlier(packet: &Packet, service: &Service, list: u64) {
    let Some(image) = Image::current() else { return };

    for position in range_without_unrolling(NAMED as u32) {
        let number = (list >> (16 * position)) as u16;
        if number == NO_BACKEND {
            break;
        }
        let target = image.target(service, number);
        // Only a backend that cannot return packets has records.
        if target.flags & target::RETURNS == 0 {
            forget(packet_key(packet, id(target)));
        }
    }
}

#[inline(always)]
fn forget(key: u64) {
    if let Some(entry) = handshakes::entry(key) {
        *entry = 0;
    }
    _ = CONNECTIONS.remove(&key);
}

/// Returns the key of a flow's record for this backend.
#[inline(always)]
fn key(flow: &Flow, backend: u64) -> u64 {
    flow.hash(flow.ports() ^ backend ^ limit_seed()) & !handshake::CLOSING
}

/// Returns the key of the packet's record. Test runs have records of their own.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn packet_key(packet: *const Packet, backend: u64) -> u64 {
    // SAFETY: the caller passes a valid packet. The verifier requires the null check.
    let Some(packet) = (unsafe { packet.as_ref() }) else { return 0 };
    let test_run_bit = (packet.test_run as u64) << 63;
    key(&Flow::of(packet), backend ^ test_run_bit)
}

/// Moves the record of a SYN to `CONNECTIONS`, at the client's second packet. Returns false for any other entry.
#[inline(always)]
fn establish(key: u64, entry: &mut u64) -> bool {
    let is_opening = handshake::is_opening(*entry, handshakes::now());
    if is_opening && CONNECTIONS.insert(&key, &1, 0).is_ok() {
        *entry = 0;
    }
    is_opening
}

/// Updates the connection's record, and returns whether the packet belongs to it.
#[inline(always)]
fn update_record(context: *mut xdp_md, packet: &Packet, key: u64) -> bool {
    let mut closing_entry = None;
    if CONNECTIONS.get_ptr(&key).is_none() {
        let Some(entry) = handshakes::entry(key) else { return false };
        if *entry & handshake::CLOSING != 0 {
            closing_entry = Some(entry);
        } else if !establish(key, entry) {
            return false;
        }
    }

    // ICMP errors and later fragments have no sequence numbers, so their ports decide.
    let Some(segment) = Segment::of(context, packet) else { return true };
    match closing_entry {
        Some(entry) if handshake::admits(*entry, key, segment.sequence) => {
            *entry = handshake::stamped(*entry, handshakes::now())
        }
        Some(_) => return false,
        None if flags(packet) & (FIN | RST) != 0 => close(key, &segment),
        None => {}
    }
    true
}

/// Moves a record back to `HANDSHAKES` at the client's FIN or RST. The server may still be sending, so the record must stay.
#[inline(always)]
fn close(key: u64, last_segment: &Segment) {
    if handshakes::store(key, handshake::closing(key, last_segment.end.wrapping_add(1))) {
        _ = CONNECTIONS.remove(&key);
    }
}
