//! Counts the packets of `kubectl sluice check --traffic`, and makes a repeated check behave like the first.

use sluice_abi::{Feature, armed_action};

use crate::atomic;
use crate::challenge::trust::end_trust;
use crate::constants::enabled;
use crate::maps::ARMED_TOKENS;
use crate::packet::connection::{GETS_CHALLENGE, IS_OF_CHECK};
use crate::packet::{Packet, protocol};

/// Handles a packet that the check's rule with this number drops. Returns 1 if it was counted.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn note_check_drop(packet: *mut Packet, number: u32, action: u32) -> u32 {
    // SAFETY: the caller passes a valid packet. The verifier requires the null check.
    let Some(packet) = (unsafe { packet.as_mut() }) else { return 0 };
    // Older kernels verify this function whether it is called or not.
    if !enabled(Feature::Standby) {
        return 0;
    }

    if packet.protocol != protocol::TCP {
        end_trust(packet);
    } else if action == armed_action::CHECK_DROP {
        packet.connection |= GETS_CHALLENGE | IS_OF_CHECK;
    }
    // A check's rule counts its drops in its first bucket, because it has no trickle.
    let Some(count) = ARMED_TOKENS.get_ptr_mut(2 * number) else { return 0 };
    // SAFETY: an aligned word of the map.
    unsafe { atomic::add(count, 1) };
    1
}
