//! Tells the load balancer whether this node has answered a flow.

use sluice_abi::{Feature, FlowKey};

use super::lookup::find;
use super::{Flow, now, remote_end};
use crate::constants::enabled;
use crate::packet::Packet;

/// Returns the key of the entry that claims the packet's flow. The load balancer has set the ports of a fragment or an ICMP error.
#[inline(always)]
pub fn claiming_entry(packet: &Packet) -> Option<FlowKey> {
    let ports = [packet.source_port as u16, packet.destination_port as u16];
    let flow = Flow::of_parsed(packet.family, packet.source, packet.protocol, ports);
    let [own, peer] = flow.keys();
    // A CNI's program may translate the local port, and may let another node answer.
    let has_cni_program = enabled(Feature::RemoteEnds);
    let key = if has_cni_program { remote_end(peer, flow.protocol, flow.ports) } else { own };
    let (_, entry) = find(key.flow_bucket(), key)?;
    entry.is_claimed(has_cni_program, now()).then_some(key)
}

/// Removes a flow that the node's stack has turned out not to have.
#[inline(always)]
pub fn forget(key: FlowKey) {
    if let Some((place, _)) = find(key.flow_bucket(), key) {
        // SAFETY: an aligned word of the map.
        unsafe { place.write_volatile(0) };
    }
}
