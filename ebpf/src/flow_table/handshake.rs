//! Matches a client's ACK with the node's SYN-ACK. Only the owner of an address learns the number to acknowledge.

use sluice_abi::FlowKey;
use sluice_abi::proof::{expected_ack, syn_ack_index};

use super::Flow;
use crate::proofs;

/// Returns the word that records a SYN-ACK to this remote end. It leaves the local port out, because a CNI may translate it.
#[inline(always)]
fn entry(end: FlowKey, ack: u32) -> u64 {
    end.bits() << 32 | expected_ack(ack) as u64
}

/// Records the acknowledgment number that will complete this handshake. `sequence` is in network byte order.
#[cfg(feature = "tc")]
#[inline(always)]
pub(super) fn note_syn_ack(flow: Flow, sequence: u32) {
    let ack = u32::from_be(sequence).wrapping_add(1).to_be();
    let end = super::remote_end(flow.keys().peer, flow.protocol, flow.ports);
    proofs::set(syn_ack_index(ack), entry(end, ack));
}

/// Whether the node has sent a SYN-ACK that this number acknowledges. `ack` is in network byte order.
#[inline(always)]
pub fn is_expected(ack: u32) -> bool {
    proofs::get(syn_ack_index(ack)) as u32 == expected_ack(ack)
}

/// Returns whether the packet completes a handshake. If so, it removes the SYN-ACK's record and marks the flow as connected.
/// `ack` is in network byte order.
#[cfg(not(feature = "tc"))]
#[inline(always)]
pub fn completes(packet: &crate::packet::Packet, ack: u32) -> bool {
    use sluice_abi::Feature::{FlowTable, RemoteEnds};
    use sluice_abi::flow_state::{ACKNOWLEDGED, CONNECTED};

    use crate::constants::enabled;

    if !is_expected(ack) {
        return false;
    }

    let flow = Flow::incoming(packet);
    let keys = flow.keys();
    let end = super::remote_end(keys.peer, flow.protocol, flow.ports);
    if proofs::get(syn_ack_index(ack)) != entry(end, ack) {
        return false;
    }
    proofs::set(syn_ack_index(ack), 0);

    let key = if enabled(RemoteEnds) { end } else { keys.flow };
    if enabled(FlowTable)
        && let Some((word, flow_entry)) = super::lookup::find(key.flow_bucket(), key)
        && flow_entry.state() == ACKNOWLEDGED
    {
        // SAFETY: an aligned word of the map.
        unsafe { word.write_volatile(flow_entry.with_state(CONNECTED).0) };
    }
    true
}
