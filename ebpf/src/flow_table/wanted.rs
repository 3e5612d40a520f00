//! Looks up whether the node wants an incoming packet.

use sluice_abi::flow_request::{LATER_FRAGMENT, TCP_FLAGS_SHIFT};
use sluice_abi::{Feature, FlowEntry, FlowKey, SampledFlow, kind};

use super::{Bucket, Flow, SYN, now};
use crate::barrier::opaque;
use crate::constants::enabled;
use crate::established::icmp_error;
use crate::frame::{Context, Frame};
use crate::packet::connection::QUOTES_WANTED;
use crate::packet::{Packet, protocol};

/// Returns 1 if the node wants the packet. The arguments are the fields of a [`Flow`], with the `flow_request` flags beside the
/// protocol. The generated fast path calls this function too.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn is_wanted_flow(ports: u32, high: u64, low: u64, request: u32) -> u32 {
    let [flow, peer] = Flow { remote: [high, low], ports, protocol: request & 0xff }.keys();
    // One register instead of two keeps this function, which ends the deepest chain of calls, within 32 bytes of stack.
    let packed = opaque((ports as u64) << 32 | request as u64);
    let (now, request) = (now(), packed as u32);
    if let Some((place, entry)) = find(flow.flow_bucket(), flow)
        && entry.wants(request >> TCP_FLAGS_SHIFT & SYN != 0, now)
    {
        if let Some(renewed) = entry.renewed(now).filter(|_| request & 0xff != protocol::TCP) {
            // SAFETY: an aligned word of the map.
            unsafe { place.write_volatile(renewed.0) };
        }
        return 1;
    }
    if request & 0xff != protocol::UDP {
        return 0;
    }
    let Some((_, peer)) = find(peer.peer_bucket(), peer) else { return 0 };
    (peer.wants(false, now) && (request & LATER_FRAGMENT != 0 || peer.port() == (packed >> 32) as u16)) as u32
}

/// Returns the key's entry, and its address in the table.
#[inline(always)]
fn find(index: u32, key: FlowKey) -> Option<(*mut u64, FlowEntry)> {
    let bucket = Bucket::at(index)?;
    let (way, entry) = bucket.find(|entry| entry.has_tag_of(key.tag()))?;
    Some((bucket.0.wrapping_add(way), entry))
}

#[inline(always)]
pub fn reads_flows() -> bool {
    enabled(Feature::FlowTable) || enabled(Feature::Connections)
}

/// Sets [`QUOTES_WANTED`] for an ICMP packet that needs it. The result is unused.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn note_quoted_flow(context: *mut Context, packet: *mut Packet) -> u32 {
    // SAFETY: the caller's packet, or null in the verifier's eyes.
    let Some(packet) = (unsafe { packet.as_mut() }) else { return 0 };
    // Older kernels verify this function whether it is called or not.
    if !reads_flows() || packet.malformed != 0 {
        return 0;
    }
    let Some(quoted) = icmp_error::connection(Frame::new(context), packet) else { return 0 };
    let Flow { remote: [high, low], ports, protocol } = Flow::of_parsed(
        packet.family,
        quoted.remote,
        quoted.protocol,
        [quoted.remote_port, quoted.local_port],
    );
    if is_wanted_flow(ports, high, low, protocol & 0xff) != 0 {
        packet.connection |= QUOTES_WANTED;
    }
    1
}

#[inline(always)]
pub fn is_wanted(packet: &Packet) -> bool {
    if packet.connection & QUOTES_WANTED != 0 {
        return true;
    }
    let Flow { remote: [high, low], ports, protocol } = flow_of(packet);
    let later = if packet.is_later() { LATER_FRAGMENT } else { 0 };
    let flags = if protocol == protocol::TCP { packet.tcp_flags & SYN } else { 0 };
    is_wanted_flow(ports, high, low, protocol & 0xff | flags << TCP_FLAGS_SHIFT | later) != 0
}

/// Returns what the agent needs in order to look the packet's flow up later, or 0 for a packet without an IP header.
#[inline(always)]
pub fn sampled_flow(packet: &Packet) -> u64 {
    if packet.family == kind::FAMILY_NONE {
        return 0;
    }
    let was_wanted = is_wanted(packet);
    let [key, _] = flow_of(packet).keys();
    SampledFlow::new(key, now(), was_wanted, packet.decapsulated != 0).to_word()
}

#[inline(always)]
pub(super) fn flow_of(packet: &Packet) -> Flow {
    let ports = [packet.source_port as u16, packet.destination_port as u16];
    Flow::of_parsed(
        packet.family,
        packet.source,
        packet.protocol,
        if packet.is_later() { [0; 2] } else { ports },
    )
}
