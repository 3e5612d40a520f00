//! Notes in the packet what the failsafe needs to know about its peer and its connection.
//!
//! These are global functions beside `failsafe`, whose call chain has no stack for them.

use sluice_abi::Feature;

use super::protocols::is_too_big;
use super::{matching_ports, remote};
use crate::constants::{enabled, failsafe_subnet_ports, is_egress, never_banned, node_subnets};
use crate::established::{Connection, icmp_error, look_up_connection};
use crate::flow_table::reply::note_reply;
use crate::frame::{Context, Frame};
use crate::packet::connection::{HAS_SOCKET, SUBNET_PEER, TRUSTED_PEER};
use crate::packet::{Packet, protocol};
use crate::sets::has_address;

const SYN: u32 = 0x02;

/// Notes the facts that decide whether the failsafe covers the packet.
#[inline(always)]
pub fn note_facts(context: *mut Context, packet: &mut Packet) {
    // Established connections have their own rate limit.
    let is_segment = packet.protocol == protocol::TCP && packet.tcp_flags & SYN == 0;
    if enabled(Feature::Established) && !is_egress() && (is_segment || is_too_big(packet)) {
        note_reply(context, packet);
    }
    if is_too_big(packet) && enabled(Feature::Established) {
        // The program has this function anyway, so the kernel can often discard the other one.
        look_up_connection(context, packet);
    } else if is_too_big(packet) {
        note_socket(context, packet);
    } else if enabled(Feature::FailsafeSets) {
        note_peer(packet);
    }
}

/// Sets [`TRUSTED_PEER`] or [`SUBNET_PEER`] for a packet at a failsafe port. The result is unused.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn note_peer(packet: *mut Packet) -> u32 {
    // SAFETY: the caller passes a valid packet. The verifier requires the null check.
    let Some(packet) = (unsafe { packet.as_mut() }) else { return 0 };
    // Older kernels verify this function whether it is called or not.
    if !enabled(Feature::FailsafeSets) || matching_ports(packet) == 0 {
        return 0;
    }

    if has_address(never_banned(), packet.family, remote(packet).address) != 0 {
        packet.connection |= TRUSTED_PEER;
    } else if failsafe_subnet_ports() != 0
        && has_address(node_subnets(), packet.family, remote(packet).address) != 0
    {
        packet.connection |= SUBNET_PEER;
    }
    1
}

/// Sets [`HAS_SOCKET`] if the packet, or the one that it quotes, belongs to an open connection. The result is unused.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn note_socket(context: *mut Context, packet: *mut Packet) -> u32 {
    // SAFETY: the caller passes a valid packet. The verifier requires the null check.
    let Some(packet) = (unsafe { packet.as_mut() }) else { return 0 };
    // A test run would see the sockets of its caller instead of the node's.
    if !enabled(Feature::Failsafe) || packet.test_run != 0 {
        return 0;
    }

    let connection = if packet.has_icmp_header() {
        icmp_error::connection(Frame::new(context), packet)
    } else {
        Connection::replied_by(packet)
    };
    if connection.is_some_and(|connection| connection.is_open(context)) {
        packet.connection |= HAS_SOCKET;
    }
    1
}
