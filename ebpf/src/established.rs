//! Tests whether a packet belongs to an established connection. A local socket must be connected to the
//! packet's source or, for an ICMP error, to the destination of the quoted packet. Listening and unconnected
//! sockets do not count. `flow_table/reply.rs` finds the replies that have no such socket.
//!
//! A program can connect a UDP socket without sending, and without any answer from its peer. Such a socket therefore counts only at
//! ingress, and only if the node has sent on its flow.

pub mod icmp_error;
#[cfg(not(feature = "tc"))]
pub mod udp_ports;

use core::mem::MaybeUninit;
use core::ptr::read_volatile;

use aya_ebpf::bindings::{
    BPF_F_CURRENT_NETNS, BPF_TCP_ESTABLISHED, BPF_TCP_LISTEN, BPF_TCP_NEW_SYN_RECV, bpf_sock,
};
use aya_ebpf::helpers::generated::{bpf_sk_lookup_udp, bpf_sk_release, bpf_skc_lookup_tcp};
use sluice_abi::{Feature, kind};

use crate::constants::{NO_ESTABLISHED_ENTRY, enabled, established_entry, is_egress};
use crate::flow_table::Flow;
use crate::flow_table::socket_flow::may_have_sent;
use crate::frame::{Context, Frame};
use crate::packet::connection::ESTABLISHED;
use crate::packet::{Packet, SPECIAL, protocol};

/// Sockets are looked up in the interface's network namespace.
const NAMESPACE: u64 = BPF_F_CURRENT_NETNS as u64;
const SYN: u32 = 0x02;
const ACK: u32 = 0x10;

/// Sets [`ESTABLISHED`] if the packet has a connected socket. This is a global function, so that its branches do not multiply the
/// verifier's paths.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn look_up_connection(context: *mut Context, packet: *mut Packet) -> u32 {
    // SAFETY: the caller passes a valid packet. The verifier requires the null check.
    let Some(packet) = (unsafe { packet.as_mut() }) else { return 0 };
    // A test run would see the sockets of its caller instead of the node's.
    if !enabled(Feature::Established) || packet.test_run != 0 || packet.malformed != 0 {
        return 0;
    }
    // The flow table has already answered.
    if packet.connection & ESTABLISHED != 0 {
        return 1;
    }
    if is_egress() && packet.protocol != protocol::TCP {
        return 0;
    }

    let connection = if packet.has_icmp_header() {
        icmp_error::connection(Frame::new(context), packet)
    } else {
        Connection::replied_by(packet)
    };
    if connection.is_some_and(|connection| connection.is_established(context)) {
        packet.connection |= ESTABLISHED;
    }
    1
}

/// Whether the entries of `allowEstablished` match the packet. They never do in a program that uses [`is_exempt_from`] instead.
#[inline(always)]
pub fn matches_entry(packet: &Packet) -> bool {
    established_entry() == NO_ESTABLISHED_ENTRY && packet.connection & ESTABLISHED != 0
}

/// Whether an earlier `allowEstablished` exempts the packet from this entry.
#[inline(always)]
pub fn is_exempt_from(packet: &Packet, entry: u32) -> bool {
    established_entry() != NO_ESTABLISHED_ENTRY
        && packet.connection & ESTABLISHED != 0
        && entry > established_entry()
}

/// A connection from this node's point of view. Addresses are encoded as in a [`Packet`].
pub struct Connection {
    family: u32,
    pub protocol: u32,
    pub remote: [u64; 2],
    local: [u64; 2],
    pub remote_port: u16,
    pub local_port: u16,
}

impl Connection {
    /// Returns the connection on which the packet would be a reply, or `None` if it cannot be a reply.
    #[inline(always)]
    pub fn replied_by(packet: &Packet) -> Option<Connection> {
        let has_ports = (packet.source_port | packet.destination_port) & SPECIAL == 0;
        // A SYN opens a new connection, so it is not a reply.
        let is_syn = packet.protocol == protocol::TCP && packet.tcp_flags & (SYN | ACK) == SYN;
        if !has_ports || is_syn {
            return None;
        }
        Some(Connection::of_ports(packet))
    }

    /// Returns the connection of a packet that has ports.
    #[inline(always)]
    pub fn of_ports(packet: &Packet) -> Connection {
        if is_egress() {
            return Connection {
                family: packet.family,
                protocol: packet.protocol,
                remote: packet.destination,
                local: packet.source,
                remote_port: packet.destination_port as u16,
                local_port: packet.source_port as u16,
            };
        }
        Connection {
            family: packet.family,
            protocol: packet.protocol,
            remote: packet.source,
            local: packet.destination,
            remote_port: packet.source_port as u16,
            local_port: packet.destination_port as u16,
        }
    }

    /// Whether a socket is connected and, for UDP, the node may have sent on its flow.
    #[inline(always)]
    fn is_established(&self, context: *mut Context) -> bool {
        if !self.has_connected_socket(context) {
            return false;
        }
        let ports = [self.remote_port, self.local_port];
        self.protocol == protocol::TCP
            || may_have_sent(Flow::of_parsed(self.family, self.remote, protocol::UDP, ports))
    }

    /// Applies `test` to the TCP socket that would take the connection's packets. Returns false if there is none.
    #[inline(always)]
    pub fn with_tcp_socket(&self, context: *mut Context, test: impl FnOnce(*mut bpf_sock) -> bool) -> bool {
        let mut tuple = Tuple::of(self);
        let words = (&raw mut tuple.words).cast();
        // SAFETY: the kernel provides a valid context, the tuple has the given length, and the socket is released.
        unsafe {
            test_and_release(bpf_skc_lookup_tcp(context.cast(), words, tuple.length, NAMESPACE, 0), test)
        }
    }

    /// Like [`Connection::has_connected_socket`], but it records nothing about the port.
    #[inline(always)]
    pub fn is_open(&self, context: *mut Context) -> bool {
        match self.protocol {
            protocol::TCP => self.with_tcp_socket(context, is_connected),
            protocol::UDP => has_connected_udp_socket(context, &mut Tuple::of(self), self.remote_port),
            _ => false,
        }
    }

    /// Whether any UDP socket would take the connection's packets.
    #[cfg(not(feature = "tc"))]
    #[inline(always)]
    pub fn has_udp_socket(&self, context: *mut Context) -> bool {
        let mut tuple = Tuple::of(self);
        let words = (&raw mut tuple.words).cast();
        // SAFETY: the kernel provides a valid context, the tuple has the given length, and the socket is released.
        unsafe {
            test_and_release(bpf_sk_lookup_udp(context.cast(), words, tuple.length, NAMESPACE, 0), |_| true)
        }
    }

    #[inline(always)]
    pub fn has_connected_socket(&self, context: *mut Context) -> bool {
        match self.protocol {
            protocol::TCP => self.with_tcp_socket(context, is_connected),
            protocol::UDP => {
                let has_connected_socket =
                    has_connected_udp_socket(context, &mut Tuple::of(self), self.remote_port);
                #[cfg(not(feature = "tc"))]
                udp_ports::note_lookup(self.local_port, has_connected_socket);
                has_connected_socket
            }
            _ => false,
        }
    }
}

/// The kernel's `bpf_sock_tuple`, whose source is the remote end.
struct Tuple {
    /// IPv4 uses only the first three.
    words: [MaybeUninit<u32>; IPV6_TUPLE_BYTES / size_of::<u32>()],
    length: u32,
}

/// Bytes of a tuple: two addresses and two ports.
const IPV4_TUPLE_BYTES: usize = 12;
const IPV6_TUPLE_BYTES: usize = 36;

impl Tuple {
    #[inline(always)]
    fn of(connection: &Connection) -> Tuple {
        const { assert!(cfg!(target_endian = "little")) };
        let port = |number: u16| number.to_be() as u32;
        let ports = port(connection.remote_port) | port(connection.local_port) << 16;
        let from = connection.remote;
        let to = connection.local;

        if connection.family == kind::FAMILY_V4 {
            let mut words = [MaybeUninit::uninit(); _];
            words[0].write(low(from[1]));
            words[1].write(low(to[1]));
            words[2].write(ports);
            return Tuple { words, length: IPV4_TUPLE_BYTES as u32 };
        }
        let words = [
            high(from[0]),
            low(from[0]),
            high(from[1]),
            low(from[1]),
            high(to[0]),
            low(to[0]),
            high(to[1]),
            low(to[1]),
            ports,
        ];
        let words = words.map(MaybeUninit::new);
        Tuple { words, length: IPV6_TUPLE_BYTES as u32 }
    }
}

/// Returns the upper 32 bits in network byte order.
#[inline(always)]
fn high(half: u64) -> u32 {
    low(half >> 32)
}

#[inline(always)]
fn low(half: u64) -> u32 {
    (half as u32).to_be()
}

/// Whether a TCP socket has a connection.
/// A handshake in progress does not count: the rules decide about it, as they do for a listening socket.
#[inline(always)]
fn is_connected(socket: *mut bpf_sock) -> bool {
    // SAFETY: the caller holds the socket.
    let state = unsafe { read_volatile(&raw const (*socket).state) };
    state != BPF_TCP_LISTEN && state != BPF_TCP_NEW_SYN_RECV
}

#[inline(always)]
fn has_connected_udp_socket(context: *mut Context, tuple: &mut Tuple, remote_port: u16) -> bool {
    let words = (&raw mut tuple.words).cast();
    // SAFETY: the kernel provides a valid context, the tuple has the given length, and the socket is released.
    unsafe {
        let socket = bpf_sk_lookup_udp(context.cast(), words, tuple.length, NAMESPACE, 0);
        test_and_release(socket, |socket| {
            let port = read_volatile(&raw const (*socket).dst_port);
            read_volatile(&raw const (*socket).state) == BPF_TCP_ESTABLISHED && port == remote_port.to_be()
        })
    }
}

/// Applies a test to the socket and releases it. Returns false if the socket is null.
///
/// # Safety
/// The socket must come from a lookup and must not have been released.
#[inline(always)]
unsafe fn test_and_release(socket: *mut bpf_sock, test: impl FnOnce(*mut bpf_sock) -> bool) -> bool {
    if socket.is_null() {
        return false;
    }
    let is_passed = test(socket);
    // SAFETY: the caller guarantees that the socket is held, and it is not used afterwards.
    unsafe { bpf_sk_release(socket.cast()) };
    is_passed
}
