//! Tells whether a flow belongs to this node: it does if the node has answered it.
//!
//! The flow table records that at egress. A socket counts too, in case the table has lost the flow.

use core::ptr::read_volatile;

use aya_ebpf::bindings::{BPF_TCP_LISTEN, BPF_TCP_TIME_WAIT, bpf_sock, xdp_md};
use aya_ebpf::helpers::generated::bpf_tcp_check_syncookie;
use sluice_abi::flow_state::CLOSING;
use sluice_abi::{Feature, FlowKey};

use super::claims;
use super::segment::{ACK, Segment, flags, is_syn};
use crate::constants::enabled;
use crate::established::Connection;
use crate::flow_table::answered::claiming_entry;
use crate::flow_table::closing::is_ruled_out_by_fin;
use crate::frame::Frame;
use crate::packet::{Packet, protocol};
use crate::scratch;

/// Returns 1 if the packet opens a TCP connection, or belongs to a flow of this node.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn has_own_flow(context: *mut xdp_md, packet: *const Packet) -> u32 {
    // SAFETY: the caller passes a valid packet. The verifier requires the null check.
    let Some(packet) = (unsafe { packet.as_ref() }) else { return 0 };
    // Older kernels verify this function whether it is called or not.
    if !enabled(Feature::Balancer) {
        return 0;
    }

    if is_syn(packet) {
        return 1;
    }

    if let Some((key, entry)) = claiming_entry(packet)
        && (entry.state() != CLOSING || is_of_later_connection(context, packet, key.to_hash()) == 0)
    {
        withhold_reset(context, packet, key.to_hash());
        return 1;
    }

    if packet.protocol != protocol::TCP || packet.test_run != 0 {
        return 0;
    }
    has_socket(context, packet) as u32
}

/// Returns 1 if the segment cannot belong to the closing connection with this hash.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn is_of_later_connection(context: *mut xdp_md, packet: *const Packet, hash: u64) -> u32 {
    // SAFETY: the caller passes a valid packet. The verifier requires the null check.
    let Some(packet) = (unsafe { packet.as_ref() }) else { return 0 };
    if !enabled(Feature::Balancer) || flags(packet) & ACK == 0 {
        return 0;
    }
    let Some(segment) = Segment::of(context, packet) else { return 0 };
    is_ruled_out_by_fin(FlowKey::from_hash(hash), segment.acknowledgment) as u32
}

/// Makes the program at egress drop a reset that answers this packet, and remove the flow with this hash. The result is unused.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn withhold_reset(context: *mut xdp_md, packet: *const Packet, hash: u64) -> u32 {
    // SAFETY: the caller passes a valid packet. The verifier requires the null check.
    let Some(packet) = (unsafe { packet.as_ref() }) else { return 0 };
    if !enabled(Feature::Balancer) || packet.test_run != 0 || flags(packet) & ACK == 0 {
        return 0;
    }
    let Some(segment) = Segment::of(context, packet) else { return 0 };
    claims::note(hash, segment.acknowledgment);
    1
}

/// Whether a TCP socket of this node has the packet's connection.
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
    const IP_BYTES: u32 = 40;
    const TCP_BYTES: u32 = 20;
    let Some(scratch) = scratch::balancer() else { return false };
    // SAFETY: the element is this CPU's own, and its words have room for both headers.
    unsafe {
        let frame = Frame::new(context);
        let ip = (&raw mut (*scratch).words).cast::<u8>();
        let tcp = ip.add(IP_BYTES as usize);
        frame.load(packet.network, ip, IP_BYTES)
            && frame.load(packet.transport, tcp, TCP_BYTES)
            && bpf_tcp_check_syncookie(listener.cast(), ip.cast(), IP_BYTES, tcp.cast(), TCP_BYTES) == 0
    }
}
