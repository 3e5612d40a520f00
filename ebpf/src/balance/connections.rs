//! Tells whether a backend has a TCP connection, for the packets of unsettled ring slots.
//!
//! Sockets answer that for servers on this node. Connections that kube-proxy forwards to pods have no socket here, and the
//! conntrack kfuncs need `CAP_SYS_ADMIN` where conntrack is a module. Connections that begin in an unsettled slot are therefore
//! recorded, in tables of fixed size. The agent adds older connections from conntrack. Where a CNI may bypass conntrack, the program
//! records the connections of all slots instead.

use core::ptr::read_volatile;

use aya_ebpf::bindings::{BPF_TCP_LISTEN, BPF_TCP_TIME_WAIT, bpf_sock, xdp_md};
use aya_ebpf::helpers::generated::bpf_tcp_check_syncookie;
use sluice_abi::{Feature, Target, handshake};

use super::hash::Flow;
use super::{claims, handshakes};
use crate::constants::{enabled, limit_seed};
use crate::established::Connection;
use crate::frame::{Access, Frame};
use crate::hash::mix;
use crate::maps::CONNECTIONS;
use crate::packet::{Packet, SPECIAL};
use crate::scratch;
use crate::tunnel::headers::words;

/// The results of [`has_connection`]. A global function returns a plain number.
pub struct Answer;

impl Answer {
    pub const NO: u32 = 0;
    pub const YES: u32 = 1;
    /// The SYN cannot be recorded, so another backend would reset its handshake. The client repeats a dropped SYN instead.
    pub const NO_ROOM: u32 = 2;
}

/// The `backend` of [`has_connection`] for this node.
pub const THIS_NODE: u64 = 0;

const FIN: u32 = 0x01;
const SYN: u32 = 0x02;
const RST: u32 = 0x04;
const ACK: u32 = 0x10;

/// Returns the `backend` of [`has_connection`] for a backend without an agent.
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
    let Some(packet) = (unsafe { packet.as_ref() }) else { return 0 };
    // Older kernels verify this function whether it is called or not.
    if !enabled(Feature::Balancer) {
        return 0;
    }
    let is_local = backend == THIS_NODE && packet.staged == 0;
    if has_record(context, packet, packet_key(packet, backend), is_local)
        || (is_local && has_socket(context, packet))
    {
        return Answer::YES;
    }
    if is_syn(packet) { Answer::NO_ROOM } else { Answer::NO }
}

/// Closes the record of this node's connection, if it has one and the packet is a FIN or RST. The result is unused.
///
/// A connection often ends while no balancer asks this node about it. Its record would then claim the next connection from the
/// client's port.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn close_connection(context: *mut xdp_md, packet: *const Packet) -> u32 {
    // SAFETY: the caller passes a valid packet. The verifier requires the null check.
    let Some(packet) = (unsafe { packet.as_ref() }).filter(|_| enabled(Feature::Balancer)) else {
        return 0;
    };
    let key = packet_key(packet, THIS_NODE);
    if CONNECTIONS.get_ptr(&key).is_some()
        && let Some(segment) = Segment::of(context, packet)
    {
        close(key, &segment);
    }
    1
}

/// Makes the program at egress drop a reset that answers this packet. The result is unused.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn withhold_reset(context: *mut xdp_md, packet: *const Packet) -> u32 {
    // SAFETY: the caller passes a valid packet. The verifier requires the null check.
    let packet = unsafe { packet.as_ref() }.filter(|packet| enabled(Feature::Balancer) && packet.staged == 0);
    packet
        .and_then(|packet| Segment::of(context, packet))
        .map(|segment| claims::note(0, segment.acknowledgment))
        .is_some() as u32
}

/// Removes a record in any state.
#[inline(always)]
pub fn forget(key: u64) {
    if let Some(entry) = handshakes::entry(key) {
        *entry = 0;
    }
    _ = CONNECTIONS.remove(&key);
}

#[inline(always)]
pub fn is_syn(packet: &Packet) -> bool {
    flags(packet) & (SYN | ACK) == SYN
}

#[inline(always)]
pub fn is_last(packet: &Packet) -> bool {
    flags(packet) & (FIN | RST) != 0
}

/// Updates the record of a connection that this node serves, in any slot. The result is unused.
///
/// A closed connection leaves no entry. Nothing would remove it, and it would claim the next connection from the client's port.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn record_connection(packet: *const Packet) -> u32 {
    // SAFETY: the caller passes a valid packet. The verifier requires the null check.
    let Some(packet) = (unsafe { packet.as_ref() }).filter(|_| enabled(Feature::Deliveries)) else {
        return 0;
    };
    let key = key(&Flow::of(packet), THIS_NODE);
    if is_last(packet) {
        forget(key);
        return 0;
    }
    if is_syn(packet) {
        return handshakes::store(key, key) as u32;
    }
    (CONNECTIONS.get_ptr(&key).is_some() || handshakes::entry(key).is_some_and(|entry| establish(key, entry)))
        as u32
}

/// ICMP errors and later fragments have no flags.
#[inline(always)]
fn flags(packet: &Packet) -> u32 {
    if packet.tcp_flags & SPECIAL == 0 { packet.tcp_flags } else { 0 }
}

/// Returns whether a live connection is recorded for `backend`, or `None` if a packet with these flags changes the record.
#[inline(always)]
pub fn is_recorded(flow: &Flow, flags: u32, backend: u64) -> Option<bool> {
    let key = key(flow, backend);
    (flags & (SYN | FIN | RST) == 0).then_some(())?;
    if CONNECTIONS.get_ptr(&key).is_some() {
        Some(true)
    } else {
        handshakes::entry(key).is_none().then_some(false)
    }
}

#[inline(always)]
fn key(flow: &Flow, backend: u64) -> u64 {
    flow.hash(flow.ports() ^ backend ^ limit_seed()) & !handshake::CLOSING
}

/// Returns the key of the packet's record. Test runs have records of their own.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn packet_key(packet: *const Packet, backend: u64) -> u64 {
    // SAFETY: the caller passes a valid packet. The verifier requires the null check.
    unsafe { packet.as_ref() }
        .map_or(0, |packet| key(&Flow::of(packet), backend ^ (packet.staged as u64) << 63))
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
fn has_record(context: *mut xdp_md, packet: &Packet, key: u64, is_local: bool) -> bool {
    if is_syn(packet) {
        return handshakes::store(key, key);
    }
    let mut closing = None;
    if CONNECTIONS.get_ptr(&key).is_none() {
        let Some(entry) = handshakes::entry(key) else { return false };
        if *entry & handshake::CLOSING != 0 {
            closing = Some(entry);
        } else if !establish(key, entry) {
            return false;
        }
    }
    // ICMP errors and later fragments have no sequence numbers, so their ports decide.
    let Some(segment) = Segment::of(context, packet) else { return true };
    match closing {
        Some(entry) if handshake::admits(*entry, key, segment.first) => {
            *entry = handshake::stamped(*entry, handshakes::now())
        }
        Some(_) => return false,
        None if is_last(packet) => close(key, &segment),
        None => {}
    }
    if is_local && flags(packet) & ACK != 0 {
        claims::note(key, segment.acknowledgment);
    }
    true
}

/// Moves a record back to `HANDSHAKES` at the client's FIN or RST. The server may still be sending, so the record must stay.
#[inline(always)]
fn close(key: u64, last: &Segment) {
    if handshakes::store(key, handshake::closing(key, last.end.wrapping_add(1))) {
        _ = CONNECTIONS.remove(&key);
    }
}

/// The sequence numbers of a TCP segment.
struct Segment {
    first: u32,
    /// The number after the segment's data.
    end: u32,
    acknowledgment: u32,
}

impl Segment {
    #[inline(always)]
    fn of(context: *mut xdp_md, packet: &Packet) -> Option<Segment> {
        (packet.tcp_flags & SPECIAL == 0).then_some(())?;
        let frame = Frame::new(context).by(Access::Helper);
        let [first, acknowledgment, offset] =
            frame.read::<[u32; 3]>(packet.transport as usize + 4)?.map(u32::from_be);
        let length = packet.end.wrapping_sub(packet.transport + (offset >> 28) * 4);
        Some(Segment { first, end: first.wrapping_add(length), acknowledgment })
    }
}

#[inline(always)]
fn has_socket(context: *mut xdp_md, packet: &Packet) -> bool {
    Connection::of_ports(packet).with_tcp_socket(context, |socket| {
        // SAFETY: the socket is held during this call.
        match unsafe { read_volatile(&raw const (*socket).state) } {
            // A listener needs no record for a new connection.
            BPF_TCP_LISTEN => is_syn(packet) || has_syn_cookie(context, packet, socket),
            state => state != BPF_TCP_TIME_WAIT,
        }
    })
}

/// Whether the packet completes a handshake that the listener answered with a SYN cookie, as it does during a SYN flood.
#[inline(always)]
fn has_syn_cookie(context: *mut xdp_md, packet: &Packet, listener: *mut bpf_sock) -> bool {
    const IP: u32 = 40;
    const TCP: u32 = 20;
    let Some(scratch) = scratch::balancer() else { return false };
    // SAFETY: the element is this CPU's own, and its words have room for both headers.
    unsafe {
        let (frame, ip) = (Frame::new(context), (&raw mut (*scratch).words).cast::<u8>());
        let tcp = ip.add(IP as usize);
        frame.load(packet.network, ip, IP)
            && frame.load(packet.transport, tcp, TCP)
            && bpf_tcp_check_syncookie(listener.cast(), ip.cast(), IP, tcp.cast(), TCP) == 0
    }
}
