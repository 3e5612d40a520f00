//! Tells whether a backend has a TCP connection, for the packets of draining ring slots.
//!
//! Sockets answer that for servers on this node. Connections that kube-proxy forwards to pods have no socket here, and the
//! conntrack kfuncs need `CAP_SYS_ADMIN` where conntrack is a module. Connections that begin in a draining slot are therefore
//! recorded, in tables of fixed size. The agent adds older connections from conntrack. Where a CNI may bypass conntrack, the program
//! records the connections of all slots instead.

use core::ptr::{read_volatile, write_volatile};

use aya_ebpf::bindings::{BPF_TCP_LISTEN, BPF_TCP_TIME_WAIT, bpf_sock, xdp_md};
use aya_ebpf::helpers::generated::bpf_tcp_check_syncookie;
use sluice_abi::{Feature, MAX_HANDSHAKES, Target};

use super::hash::Flow;
use crate::constants::{enabled, limit_seed};
use crate::established::Connection;
use crate::frame::Frame;
use crate::hash::mix;
use crate::maps::{CONNECTIONS, HANDSHAKES, SCRATCH};
use crate::packet::{Packet, SPECIAL};
use crate::tunnel::headers::words;

/// The `backend` of [`has_connection`] for this node.
pub const THIS_NODE: u64 = 0;

const FIN: u32 = 0x01;
const SYN: u32 = 0x02;
const RST: u32 = 0x04;
const ACK: u32 = 0x10;
/// The low bit of a handshake entry. The other bits are the fingerprint.
const CLOSING: u64 = 1;

/// Returns the `backend` of [`has_connection`] for a backend without an agent.
#[inline(always)]
pub fn id(target: &Target) -> u64 {
    let [high, low] = words(&target.address);
    mix(mix(0, high), low)
}

/// Returns 1 if the packet opens a connection, which is then recorded for `backend`, or belongs to one that `backend` has.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn has_connection(context: *mut xdp_md, packet: *const Packet, backend: u64) -> u32 {
    // SAFETY: the caller passes a valid packet. The verifier requires the null check.
    let Some(packet) = (unsafe { packet.as_ref() }) else { return 0 };
    // Older kernels verify this function whether it is called or not.
    if !enabled(Feature::Balancer) {
        return 0;
    }
    let key = key(&Flow::of(packet), backend ^ (packet.staged as u64) << 63);
    (track(key, flags(packet)) || (backend == THIS_NODE && packet.staged == 0 && has_socket(context, packet)))
        as u32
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
    let (key, flags) = (key(&Flow::of(packet), THIS_NODE), flags(packet));
    if flags & (FIN | RST) == 0 {
        return track(key, flags) as u32;
    }
    if let Some(handshake) = HANDSHAKES.get_ptr_mut((key >> 32) as u32 % MAX_HANDSHAKES) {
        // SAFETY: an aligned word, which other CPUs may overwrite.
        unsafe {
            if read_volatile(handshake) == key {
                write_volatile(handshake, 0);
            }
        }
    }
    CONNECTIONS.remove(&key).is_ok() as u32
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
    let handshake = HANDSHAKES.get_ptr((key >> 32) as u32 % MAX_HANDSHAKES)?;
    // SAFETY: an aligned word, which other CPUs may overwrite.
    let is_unchanged =
        flags & (SYN | FIN | RST) == 0 && unsafe { read_volatile(handshake) } & !CLOSING != key;
    is_unchanged.then(|| CONNECTIONS.get_ptr(&key).is_some())
}

#[inline(always)]
fn key(flow: &Flow, backend: u64) -> u64 {
    flow.hash(flow.ports() ^ backend ^ limit_seed()) & !CLOSING
}

/// A connection enters `CONNECTIONS` with the client's second packet, and leaves it with the client's FIN or RST.
#[inline(always)]
fn track(key: u64, flags: u32) -> bool {
    let Some(handshake) = HANDSHAKES.get_ptr_mut((key >> 32) as u32 % MAX_HANDSHAKES) else { return false };
    // SAFETY: an aligned word, which other CPUs may overwrite.
    let (entry, set) =
        (unsafe { read_volatile(handshake) }, |value| unsafe { write_volatile(handshake, value) });
    if flags & (SYN | ACK) == SYN {
        set(key);
        return true;
    }
    if entry & !CLOSING != key && CONNECTIONS.get_ptr(&key).is_none() {
        return false;
    }
    if flags & (FIN | RST) != 0 {
        set(key | CLOSING);
        _ = CONNECTIONS.remove(&key);
    } else if entry == key && CONNECTIONS.insert(&key, &1, 0).is_ok() {
        set(0);
    }
    true
}

#[inline(always)]
fn has_socket(context: *mut xdp_md, packet: &Packet) -> bool {
    Connection::of_ports(packet).with_tcp_socket(context, |socket| {
        // SAFETY: the socket is held during this call.
        match unsafe { read_volatile(&raw const (*socket).state) } {
            BPF_TCP_LISTEN => has_syn_cookie(context, packet, socket),
            state => state != BPF_TCP_TIME_WAIT,
        }
    })
}

/// Whether the packet completes a handshake that the listener answered with a SYN cookie, as it does during a SYN flood.
#[inline(always)]
fn has_syn_cookie(context: *mut xdp_md, packet: &Packet, listener: *mut bpf_sock) -> bool {
    const IP: u32 = 40;
    const TCP: u32 = 20;
    let Some(scratch) = SCRATCH.get_ptr_mut(0) else { return false };
    // SAFETY: the element is this CPU's own, and its words have room for both headers.
    unsafe {
        let (frame, ip) = (Frame::new(context), (&raw mut (*scratch).words).cast::<u8>());
        let tcp = ip.add(IP as usize);
        frame.load(packet.network, ip, IP)
            && frame.load(packet.transport, tcp, TCP)
            && bpf_tcp_check_syncookie(listener.cast(), ip.cast(), IP, tcp.cast(), TCP) == 0
    }
}
