//! Evaluates the match `connection` before the rules run.

use sluice_abi::{Feature, defence_word, kind};

use super::wanted::{flow_of, is_wanted};
use crate::constants::enabled;
use crate::hash::mix;
use crate::maps::DEFENCE;
use crate::packet::Packet;
use crate::packet::connection::{FORWARDED, UNKNOWN, UNREQUESTED};
use crate::retry::admits_retry;

/// Sets [`UNREQUESTED`] and [`UNKNOWN`]. A test run has no flows, so every IP packet gets both. The result is unused.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn note_unknown_flow(packet: *mut Packet) -> u32 {
    // SAFETY: the caller's packet, or null in the verifier's eyes.
    let Some(packet) = (unsafe { packet.as_mut() }) else { return 0 };
    // Older kernels verify this function whether it is called or not.
    if !enabled(Feature::Connections) || packet.family == kind::FAMILY_NONE {
        return 0;
    }
    if packet.staged != 0 {
        packet.connection |= UNREQUESTED | UNKNOWN;
    } else if packet.connection & FORWARDED == 0 && is_complete() && !is_wanted(packet) {
        let [flow, _] = flow_of(packet).keys();
        let is_retry = admits_retry(mix(flow.bits(), 0), 0) != 0;
        packet.connection |= if is_retry { UNREQUESTED } else { UNREQUESTED | UNKNOWN };
    }
    1
}

#[inline(always)]
fn is_complete() -> bool {
    // SAFETY: an aligned word of the map, which the agent writes.
    DEFENCE.get_ptr(defence_word::FLOWS_COMPLETE).is_some_and(|word| unsafe { word.read_volatile() } != 0)
}
