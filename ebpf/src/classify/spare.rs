//! Exempts packets from a mitigation's Drop rules: those of wanted flows, those that a backend must judge, and a trickle of the others.
//! A rule with the retry test also spares the sources that the node has served or trusts, within the same allowance as the node's own rule.

use aya_ebpf::helpers::generated::bpf_ktime_get_coarse_ns;
use sluice_abi::{TRICKLE_BUCKETS, TRICKLE_PER_SECOND, entry_flags, flow_request};

use crate::challenge::trust::is_trusted;
use crate::flow_table::served::find_served;
use crate::flow_table::unknown::source_has_room;
use crate::flow_table::wanted::is_wanted;
use crate::maps::TRICKLE;
use crate::packet::connection::{FORWARDED, TRICKLED};
use crate::packet::{Packet, protocol};
use crate::tap::flows::was_chosen;
use crate::token_bucket::take_packet;

/// The packets that the bucket of a trickle holds.
const TRICKLE_BURST: u64 = 5;

/// Returns 1 if the mitigation at this position of the plan must not drop the packet. `flags` are those of its entry. A test run
/// is never spared.
///
/// The trickle consists of sampled packets. The operator therefore learns the node's reaction to each, and the fast path, which
/// leaves sampled packets to the pipeline, needs no code for it.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn is_spared(packet: *mut Packet, filter: u32, flags: u32) -> u32 {
    // SAFETY: the caller passes a valid packet. The verifier requires the null check.
    let Some(packet) = (unsafe { packet.as_mut() }) else { return 0 };
    if packet.test_run != 0 {
        return 0;
    }

    // This is 0 or 1. It serves as a factor below, which avoids a branch.
    let needs_flow = (flags / entry_flags::NEEDS_FLOW as u32) & 1;
    if needs_flow != 0 && packet.connection & FORWARDED != 0 {
        return 1;
    }
    if is_wanted(packet, needs_flow * flow_request::OR_FORWARDED) {
        return 1;
    }
    if flags & entry_flags::UNKNOWN as u32 != 0 && is_of_client(packet) && source_has_room(packet) != 0 {
        return 1;
    }

    let is_trickle = was_chosen() && take_trickle_token(filter);
    // The product takes fewer instructions than an `if`.
    packet.connection |= is_trickle as u32 * TRICKLED;
    is_trickle as u32
}

#[inline(always)]
fn is_of_client(packet: &Packet) -> bool {
    packet.protocol == protocol::UDP && (find_served(packet) != 0 || is_trusted(packet) != 0)
}

#[inline(always)]
fn take_trickle_token(filter: u32) -> bool {
    TRICKLE.get_ptr_mut(filter % TRICKLE_BUCKETS).is_some_and(|bucket| {
        // SAFETY: a helper without arguments.
        take_packet::<TRICKLE_PER_SECOND, TRICKLE_BURST>(bucket, unsafe { bpf_ktime_get_coarse_ns() })
    })
}
