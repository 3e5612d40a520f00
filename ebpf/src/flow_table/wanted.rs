//! Looks up whether the node wants an incoming packet.

use sluice_abi::flow_request::{ACK, LATER_FRAGMENT, PROTOCOL_MASK, SYN, TCP_FLAGS_SHIFT};
use sluice_abi::flow_state::CONVERSING;
use sluice_abi::{Feature, FlowEntry, FlowKey, SampledFlow, kind};

use super::lookup::{find, has_flow, has_remote_end, live_peer};
use super::{Flow, Keys, now, remote_end};
use crate::barrier::opaque;
use crate::constants::enabled;
use crate::established::icmp_error;
use crate::frame::{Context, Frame};
use crate::packet::connection::{QUOTES_WANTED, TRICKLED};
use crate::packet::{Packet, protocol};

/// Returns 1 if the node wants the packet. The arguments are the fields of a [`Flow`], with the `flow_request` flags beside the
/// protocol.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn is_wanted_flow(ports: u32, high: u64, low: u64, request: u32) -> u32 {
    let Keys { flow, peer } = Flow { remote: [high, low], ports, protocol: request & PROTOCOL_MASK }.keys();
    // One register instead of two keeps this function, which ends the deepest chain of calls, within 32 bytes of stack.
    let packed = opaque((ports as u64) << 32 | request as u64);
    let request = packed as u32;
    let is_of_peer =
        || live_peer(peer, request).is_some_and(|peer| covers(peer, (packed >> 32) as u32, request));
    let is_of_remote_end = || has_remote_end(peer, (packed >> 32) as u32, request);
    (has_flow(flow, request) || is_of_remote_end() || is_of_peer()) as u32
}

/// Whether a peer's entry makes the packet wanted: it is a later fragment, or belongs to a tunnel.
#[inline(always)]
pub(super) fn covers(peer: FlowEntry, ports: u32, request: u32) -> bool {
    request & LATER_FRAGMENT != 0 || peer.port() == ports as u16
}

#[inline(always)]
pub fn reads_flows() -> bool {
    enabled(Feature::FlowTable) || enabled(Feature::Connections) || enabled(Feature::Bans)
}

/// Sets [`QUOTES_WANTED`] for an ICMP packet that needs it. The result is unused.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn note_quoted_flow(context: *mut Context, packet: *mut Packet) -> u32 {
    // SAFETY: the caller passes a valid packet. The verifier requires the null check.
    let Some(packet) = (unsafe { packet.as_mut() }) else { return 0 };
    // Older kernels verify this function whether it is called or not.
    if !reads_flows() || packet.malformed != 0 {
        return 0;
    }

    let Some(quoted) = icmp_error::connection(Frame::new(context), packet) else { return 0 };
    let quoted_ports = [quoted.remote_port, quoted.local_port];
    let Flow { remote: [high, low], ports, protocol } =
        Flow::of_parsed(packet.family, quoted.remote, quoted.protocol, quoted_ports);
    if is_wanted_flow(ports, high, low, protocol & PROTOCOL_MASK) != 0 {
        packet.connection |= QUOTES_WANTED;
    }
    1
}

/// Whether the node wants the packet. `extra_flags` has further `flow_request` flags.
#[inline(always)]
pub fn is_wanted(packet: &Packet, extra_flags: u32) -> bool {
    if packet.connection & QUOTES_WANTED != 0 {
        return true;
    }
    let Flow { remote: [high, low], ports, .. } = Flow::incoming(packet);
    is_wanted_flow(ports, high, low, request_of(packet) | extra_flags) != 0
}

/// Returns 1 if the node has sent on a datagram's flow in different seconds.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn is_conversation(packet: *const Packet) -> u32 {
    // SAFETY: the caller passes a valid packet. The verifier requires the null check.
    let Some(packet) = (unsafe { packet.as_ref() }) else { return 0 };
    // Older kernels verify this function whether it is called or not.
    if !enabled(Feature::Bans) {
        return 0;
    }

    let key = recorded_key(Flow::incoming(packet));
    find(key.flow_bucket(), key).is_some_and(|(_, entry)| entry.state_at(now()) == CONVERSING) as u32
}

/// Returns 1 if the node has stopped sending on a datagram's flow.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn is_ignored_flow(packet: *const Packet) -> u32 {
    // SAFETY: the caller passes a valid packet. The verifier requires the null check.
    let Some(packet) = (unsafe { packet.as_ref() }) else { return 0 };
    // Older kernels verify this function whether it is called or not.
    if !enabled(Feature::Standby) {
        return 0;
    }

    let key = recorded_key(Flow::incoming(packet));
    find(key.flow_bucket(), key).is_some_and(|(_, entry)| entry.is_ignored(now())) as u32
}

/// Returns the key of the flow, or that of its remote end if another program may translate the local port.
#[inline(always)]
fn recorded_key(flow: Flow) -> FlowKey {
    let keys = flow.keys();
    if enabled(Feature::RemoteEnds) { remote_end(keys.peer, flow.protocol, flow.ports) } else { keys.flow }
}

/// Returns the packet's protocol and its own `flow_request` flags.
#[inline(always)]
pub fn request_of(packet: &Packet) -> u32 {
    let protocol = packet.protocol;
    let fragment_flag = if packet.is_later_fragment() { LATER_FRAGMENT } else { 0 };
    let flags = if protocol == protocol::TCP { packet.tcp_flags << TCP_FLAGS_SHIFT & (SYN | ACK) } else { 0 };
    protocol & PROTOCOL_MASK | flags | fragment_flag
}

/// Returns the [`SampledFlow`] by which the agent later looks up the packet's flow, or 0 for a packet without an IP header.
#[inline(always)]
pub fn sampled_flow(packet: &Packet) -> u64 {
    if packet.family == kind::FAMILY_NONE {
        return 0;
    }
    let was_wanted = is_wanted(packet, 0);
    let key = recorded_key(Flow::incoming(packet));
    SampledFlow::new(key, now(), was_wanted, packet.decapsulated != 0)
        .trickled(packet.connection & TRICKLED != 0)
        .to_word()
}
