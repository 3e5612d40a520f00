//! Spares the socket lookups of a UDP flood at ports that have no connected socket.
//!
//! A port may have one if the node has ever sent from it, or if a lookup has found one. Outside a flood, every port is looked up.

use sluice_abi::proof::UDP_PORTS;

use crate::{proofs, scratch};

/// If `FLOOD_MISSES` lookups fail on a CPU faster than `FLOOD_MISSES_PER_SECOND`, that CPU skips the unused ports for a second.
const FLOOD_MISSES: u64 = 1 << 12;
const FLOOD_MISSES_PER_SECOND: u64 = 200_000;
/// Marks a port whose socket has not sent. Read as a time, it is too old for the defences to count it as an answer.
const HAS_NOT_SENT: u64 = 1;

#[inline(always)]
pub fn is_flooded() -> bool {
    // SAFETY: the element is this CPU's own while the program runs.
    scratch::socket_misses().is_some_and(|misses| unsafe { (*misses).is_ongoing() })
}

#[inline(always)]
pub fn needs_lookup(port: u16) -> bool {
    !is_flooded() || proofs::get(UDP_PORTS + port as u32) != 0
}

/// Records the result of a socket lookup at a port that is not yet known to be in use.
#[inline(always)]
pub fn note_lookup(port: u16, has_socket: bool) {
    if proofs::get(UDP_PORTS + port as u32) != 0 {
        return;
    }
    if has_socket {
        proofs::set(UDP_PORTS + port as u32, HAS_NOT_SENT);
    } else {
        note_miss();
    }
}

#[inline(always)]
pub fn note_miss() {
    if let Some(misses) = scratch::socket_misses() {
        // SAFETY: the element is this CPU's own while the program runs.
        unsafe { (*misses).count::<FLOOD_MISSES, FLOOD_MISSES_PER_SECOND>() };
    }
}
