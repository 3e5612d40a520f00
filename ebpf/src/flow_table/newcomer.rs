//! Ranks the new flows of a service that is at its capacity.

use sluice_abi::flow_request::OR_FORWARDED;
use sluice_abi::flow_state::CONVERSING;
use sluice_abi::{Feature, flow_rank};

use super::lookup::find;
use super::unknown::attempt_of;
use super::wanted::is_wanted;
use super::{Flow, is_complete, now};
use crate::constants::enabled;
use crate::packet::connection::{FORWARDED, RETRY_TESTED};
use crate::packet::{Packet, protocol};

/// Whether the packet opens a flow on this node.
///
/// The only TCP packets that get here are SYNs. Each opens a new connection, even if the table has an earlier one with the same ports.
#[inline(always)]
pub fn is_new_flow(packet: &Packet) -> bool {
    packet.connection & FORWARDED == 0
        && is_complete()
        && (packet.protocol == protocol::TCP || !is_wanted(packet, OR_FORWARDED))
}

/// Returns the packet's [`flow_rank`], and remembers the attempt.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn rank_new_flow(packet: *const Packet) -> u32 {
    // SAFETY: the caller passes a valid packet. The verifier requires the null check.
    let Some(packet) = (unsafe { packet.as_ref() }) else { return 0 };
    // Older kernels verify this function whether it is called or not.
    if !enabled(Feature::Standby) {
        return 0;
    }

    let flow = Flow::incoming(packet);
    let peer = flow.keys().peer;
    if let Some((word, entry)) = find(peer.peer_bucket(), peer)
        && flow.protocol == protocol::UDP
    {
        if entry.state_at(now()) == CONVERSING {
            return flow_rank::KNOWN;
        }
        // A forged source must not become known because two of its flows were admitted.
        // SAFETY: an aligned word of the map.
        unsafe { word.write_volatile(0) };
    }

    // The retry test has admitted the packet, and has already remembered the attempt.
    if packet.connection & RETRY_TESTED != 0 {
        return flow_rank::RETRY;
    }
    attempt_of(packet).rank()
}
