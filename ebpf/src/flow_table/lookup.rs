//! Looks up the entries of a flow, of its remote end and of its remote address.

use sluice_abi::flow_request::{ACK, SYN};
use sluice_abi::{Feature, FlowEntry, FlowKey};

use super::{Bucket, remote_end};
use crate::constants::enabled;
use crate::packet::protocol;

/// Whether the entry of the packet's remote end wants it. A SYN opens a new connection, so other flows cannot vouch for it.
#[inline(always)]
pub(super) fn has_remote_end(peer: FlowKey, ports: u32, request: u32, now: u64) -> bool {
    enabled(Feature::RemoteEnds)
        && request & (SYN | ACK) != SYN
        && has_flow(remote_end(peer, request, ports), request, now)
}

/// Whether the key's entry wants the packet. It renews the entry of a datagram's flow.
#[inline(always)]
pub(super) fn has_flow(flow: FlowKey, request: u32, now: u64) -> bool {
    let Some((place, entry)) = find(flow.flow_bucket(), flow).filter(|(_, entry)| entry.wants(request, now))
    else {
        return false;
    };
    if let Some(renewed) = entry.renewed(now).filter(|_| request & 0xff != protocol::TCP) {
        // SAFETY: an aligned word of the map.
        unsafe { place.write_volatile(renewed.0) };
    }
    true
}

/// Returns the entry of a UDP packet's source, if the node has recently sent UDP to it.
#[inline(always)]
pub(super) fn live_peer(peer: FlowKey, request: u32, now: u64) -> Option<FlowEntry> {
    (request & 0xff == protocol::UDP).then_some(())?;
    find(peer.peer_bucket(), peer).map(|(_, entry)| entry).filter(|entry| entry.wants(0, now))
}

/// Returns the key's entry, and its address in the table.
#[inline(always)]
pub(super) fn find(index: u32, key: FlowKey) -> Option<(*mut u64, FlowEntry)> {
    let bucket = Bucket::at(index)?;
    let (way, entry) = bucket.find(|entry| entry.has_tag_of(key.tag()))?;
    Some((bucket.0.wrapping_add(way), entry))
}
