//! Finds the replies that `allowEstablished` passes without a connected socket: those to pods, containers and unconnected UDP sockets.
//! At egress, it finds the answers to incoming flows.
//!
//! A packet needs an entry to pass, so an empty or full table cannot open the filter.

use sluice_abi::flow_request::{ACK, LATER_FRAGMENT, PROTOCOL_MASK, SYN, TCP_FLAGS_SHIFT};
use sluice_abi::{FIRST_TRANSLATED_PORT, Feature, kind};

use super::Flow;
use super::lookup::{has_flow, has_remote_end, live_peer};
use crate::constants::{enabled, is_egress};
use crate::established::icmp_error;
use crate::frame::{Context, Frame};
use crate::packet::connection::{ESTABLISHED, REPLY_TESTED};
use crate::packet::{Packet, SPECIAL, icmp_type, protocol};

/// Sets [`ESTABLISHED`] if the packet answers a recorded flow. A second call does nothing. The result is unused.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn note_reply(context: *mut Context, packet: *mut Packet) -> u32 {
    // SAFETY: the caller passes a valid packet. The verifier requires the null check.
    let Some(packet) = (unsafe { packet.as_mut() }) else { return 0 };
    // A test run must not depend on the node's flows.
    if !enabled(Feature::Established) || packet.test_run != 0 || packet.malformed != 0 {
        return 0;
    }
    if packet.connection & REPLY_TESTED != 0 {
        return 0;
    }

    packet.connection |= REPLY_TESTED;
    let Some(Flow { remote: [high, low], ports, protocol }) = answered_flow(context, packet) else {
        return 0;
    };
    #[cfg(feature = "tc")]
    if is_egress() {
        if super::incoming::has_received_on(ports, high, low, protocol) != 0 {
            packet.connection |= ESTABLISHED;
        }
        return 1;
    }

    let fragment_flag = if packet.is_later_fragment() { LATER_FRAGMENT } else { 0 };
    if has_sent_on(ports, high, low, protocol & PROTOCOL_MASK | fragment_flag) != 0 {
        packet.connection |= ESTABLISHED;
    }
    1
}

/// Returns the flow that the packet would answer, or `None` if the packet cannot be an answer.
#[inline(always)]
fn answered_flow(context: *mut Context, packet: &Packet) -> Option<Flow> {
    if packet.family == kind::FAMILY_NONE {
        return None;
    }
    // Among ICMP packets, only echo replies and errors are answers.
    if packet.has_icmp_header()
        && !matches!(packet.icmp_type(), icmp_type::ECHO_REPLY | icmp_type::ECHO_REPLY_V6)
    {
        let quoted = icmp_error::connection(Frame::new(context), packet)?;
        if is_egress() {
            // The quoted packet is an incoming one, so its two ends are swapped.
            let ports = [quoted.local_port, quoted.remote_port];
            return Some(Flow::of_parsed(packet.family, packet.destination, quoted.protocol, ports));
        }
        let ports = [quoted.remote_port, quoted.local_port];
        return Some(Flow::of_parsed(packet.family, quoted.remote, quoted.protocol, ports));
    }

    if matches!(packet.protocol, protocol::TCP | protocol::UDP) && !packet.is_later_fragment() {
        let has_ports = (packet.source_port | packet.destination_port) & SPECIAL == 0;
        let flags = packet.tcp_flags << TCP_FLAGS_SHIFT & (SYN | ACK);
        if !has_ports || (packet.protocol == protocol::TCP && flags == SYN) {
            return None;
        }
    }
    Some(if is_egress() { Flow::outgoing(packet) } else { Flow::incoming(packet) })
}

/// Returns 1 if the node has sent on the flow. The arguments are those of `is_wanted_flow`, which is too generous for a firewall: it
/// lets a UDP peer reach the local port that has the number of the peer's own port, and the peer chooses that number.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn has_sent_on(ports: u32, high: u64, low: u64, request: u32) -> u32 {
    is_reply(Flow { remote: [high, low], ports, protocol: request & PROTOCOL_MASK }, request) as u32
}

/// Whether an incoming packet of this flow answers one that the node has sent.
#[inline(always)]
pub fn is_reply(flow: Flow, request: u32) -> bool {
    let keys = flow.keys();
    let ports = flow.ports;
    // With these flags a SYN-ACK of the node does not count, so the rules decide the whole handshake of an incoming connection.
    let request = request | SYN | ACK;
    if has_flow(keys.flow, request) {
        return true;
    }
    if request & LATER_FRAGMENT != 0 {
        return live_peer(keys.peer, request).is_some();
    }
    let may_be_translated = request & PROTOCOL_MASK != protocol::UDP || ports as u16 >= FIRST_TRANSLATED_PORT;
    may_be_translated && has_remote_end(keys.peer, ports, request)
}
