//! Remembers the sequence number of the node's FINs, so that a closed connection does not claim the next one from the same port.
//!
//! The node may drop such a segment without a reset, so nothing else would correct the claim.

use sluice_abi::FlowKey;
use sluice_abi::proof::syn_ack_index;

use crate::proofs;

/// The client of a closing connection acknowledges a number this close to the FIN's. That is 0.8 % of all numbers.
#[cfg(not(feature = "tc"))]
const WINDOW: u32 = 1 << 24;

/// Returns the word of `PROOFS` for the flow's FIN. FINs share the table of the SYN-ACKs.
#[inline(always)]
fn index(key: FlowKey) -> u32 {
    syn_ack_index(key.bits() as u32)
}

#[inline(always)]
fn tag(key: FlowKey) -> u64 {
    key.bits() >> 8
}

#[cfg(feature = "tc")]
#[inline(always)]
pub(super) fn note_fin(key: FlowKey, sequence: u32) {
    proofs::set(index(key), tag(key) << 32 | sequence as u64);
}

/// Whether the flow's last FIN rules this acknowledgment number out. It does not if another note has replaced the FIN's.
#[cfg(not(feature = "tc"))]
#[inline(always)]
pub fn is_ruled_out_by_fin(key: FlowKey, acknowledgment: u32) -> bool {
    let note = proofs::get(index(key));
    // Adding `WINDOW` moves the numbers on both sides of the FIN into `0..2 * WINDOW`.
    let distance = acknowledgment.wrapping_sub(note as u32).wrapping_add(WINDOW);
    note >> 32 == tag(key) && distance >= 2 * WINDOW
}
