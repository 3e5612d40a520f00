//! Spares the socket lookups of a UDP flood at ports that have no connected socket.
//!
//! A port may have one if the node has ever sent from it, or if a lookup has found one. Outside a flood, every port is looked up.

use sluice_abi::proof::UDP_PORTS;

use crate::{proofs, scratch};

/// A CPU on which this many lookups fail at more than this rate skips the unused ports for a second.
const MEASURED: u64 = 1 << 12;
const PER_SECOND: u64 = 200_000;

#[inline(always)]
pub fn is_flooded() -> bool {
    // SAFETY: the element is this CPU's own while the program runs.
    scratch::socket_misses().is_some_and(|misses| unsafe { (*misses).lasts() })
}

#[inline(always)]
pub fn needs_lookup(port: u16) -> bool {
    !is_flooded() || proofs::get(UDP_PORTS + port as u32) != 0
}

#[inline(always)]
pub fn note_lookup(port: u16, has_found: bool) {
    if proofs::get(UDP_PORTS + port as u32) != 0 {
        return;
    }
    if has_found {
        // For the defences, this time is too old to count as an answer.
        return proofs::set(UDP_PORTS + port as u32, 1);
    }
    note_miss();
}

#[inline(always)]
pub fn note_miss() {
    // SAFETY: the element is this CPU's own while the program runs.
    scratch::socket_misses()
        .into_iter()
        .for_each(|misses| unsafe { (*misses).count::<MEASURED, PER_SECOND>() });
}
