//! Tells the load balancer whether this node has answered a flow.

use sluice_abi::{Feature, FlowEntry, FlowKey};

use super::lookup::find;
use super::{Flow, now};
use crate::constants::enabled;
use crate::packet::Packet;

/// Returns the entry that claims the packet's flow, with its key. The load balancer has set the ports of a fragment or an ICMP error.
#[inline(always)]
pub fn claiming_entry(packet: &Packet) -> Option<(FlowKey, FlowEntry)> {
    let ports = [packet.source_port as u16, packet.destination_port as u16];
    let key = Flow::of_parsed(packet.family, packet.source, packet.protocol, ports).claim_key();
    let (_, entry) = find(key.flow_bucket(), key)?;
    // A CNI's program may let another node answer.
    entry.is_claimed(enabled(Feature::RemoteEnds), now()).then_some((key, entry))
}

/// Removes a flow that the node's stack has turned out not to have.
#[inline(always)]
pub fn forget(key: FlowKey) {
    if let Some((word, _)) = find(key.flow_bucket(), key) {
        // SAFETY: an aligned word of the map.
        unsafe { word.write_volatile(0) };
    }
}
