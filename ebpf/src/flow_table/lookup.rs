//! Looks up the entries of a flow, of its remote end and of its remote address.

use sluice_abi::flow_request::{ACK, PROTOCOL_MASK, SYN};
use sluice_abi::{Feature, FlowEntry, FlowKey, SummaryPlace};

use super::{Bucket, now, remote_end};
use crate::barrier::computed;
use crate::constants::enabled;
use crate::maps::FLOW_SUMMARY;
use crate::packet::protocol;

/// Whether the entry of the packet's remote end wants it. A SYN opens a new connection, so other flows cannot vouch for it.
#[inline(always)]
pub(super) fn has_remote_end(peer: FlowKey, ports: u32, request: u32) -> bool {
    enabled(Feature::RemoteEnds)
        && request & (SYN | ACK) != SYN
        && has_flow(remote_end(peer, request, ports), request)
}

/// Whether the key's entry wants the packet. It renews the entry of a datagram's flow.
#[inline(always)]
pub(super) fn has_flow(flow: FlowKey, request: u32) -> bool {
    let Some((word, entry)) = find(flow.flow_bucket(), flow) else { return false };
    let now = now();
    if !entry.wants(request, now) {
        return false;
    }
    if let Some(renewed) = entry.renewed(now)
        && request & PROTOCOL_MASK != protocol::TCP
    {
        // SAFETY: an aligned word of the map.
        unsafe { word.write_volatile(renewed.0) };
    }
    true
}

/// Returns the entry of a UDP packet's source, if the node has recently sent UDP to it.
#[inline(always)]
pub(super) fn live_peer(peer: FlowKey, request: u32) -> Option<FlowEntry> {
    if request & PROTOCOL_MASK != protocol::UDP {
        return None;
    }
    let (_, entry) = find(peer.peer_bucket(), peer)?;
    if entry.wants(0, now()) { Some(entry) } else { None }
}

/// Returns the key's entry, and its address in the table. It may miss an entry that cannot be wanted.
#[inline(always)]
pub(super) fn find(index: u32, key: FlowKey) -> Option<(*mut u64, FlowEntry)> {
    if is_ruled_out(index, key.tag()) {
        return None;
    }
    let bucket = Bucket::at(index)?;
    let (way, entry) = bucket.find(|entry| entry.has_tag_of(key.tag()))?;
    // The barrier makes the compiler keep the address across the next call, and not the bucket and the way. That saves stack.
    let word = computed(bucket.0.wrapping_add(way) as u64) as *mut u64;
    Some((word, entry))
}

/// Whether the summary says that the bucket has no wanted entry with this one's tag.
#[inline(always)]
pub(super) fn is_ruled_out(index: u32, entry: FlowEntry) -> bool {
    let place = SummaryPlace::of(index);
    // SAFETY: an aligned word of the map, which other CPUs may overwrite.
    FLOW_SUMMARY
        .get_ptr(place.word)
        .is_some_and(|word| place.rules_out(unsafe { word.read_volatile() }, entry))
}
