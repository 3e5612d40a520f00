//! Tests whether the node has sent on the flow of a connected UDP socket. A program can connect such a socket without sending.

use sluice_abi::Feature;
use sluice_abi::flow_state::SENT;

use super::{Bucket, Flow, is_complete, now};
use crate::constants::enabled;
use crate::packet::protocol;

/// Whether the node may have sent on this flow, to which a UDP socket is connected.
#[inline(always)]
pub fn may_have_sent(Flow { remote: [high, low], ports, .. }: Flow) -> bool {
    may_have_sent_datagram(ports, high, low) != 0
}

/// Returns 1 if the UDP flow has an entry, or if the table cannot tell. The arguments are the fields of a [`Flow`].
///
/// An expired entry counts too, because the socket shows that the flow is only idle. The summary leaves such entries out, so this
/// reads the bucket.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn may_have_sent_datagram(ports: u32, high: u64, low: u64) -> u32 {
    // Older kernels verify this function whether it is called or not.
    if !enabled(Feature::Established) {
        return 0;
    }
    if !is_complete() {
        return 1;
    }

    let key = Flow { remote: [high, low], ports, protocol: protocol::UDP }.keys().flow;
    let Some(bucket) = Bucket::at(key.flow_bucket()) else { return 0 };
    let now = now();
    let Some((way, entry)) = bucket.find(|entry| entry.has_tag_of(key.tag())) else { return 0 };
    if entry.state() < SENT {
        return 0;
    }
    // A new flow would replace an expired entry first.
    if let Some(renewed) = entry.renewed(now) {
        bucket.set(way, renewed);
    }
    1
}
