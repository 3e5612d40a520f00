//! The failsafe's rate limit, whose token buckets are chosen by a hash of the source. The buckets are a fixed array, so
//! a flood with forged sources allocates no memory and evicts no entries. The hash has a secret seed, so that
//! nobody can choose an address in an administrator's bucket.

use sluice_abi::FAILSAFE_BUCKETS;

use crate::clock::coarse_ns;
use crate::constants::{failsafe_burst, failsafe_rate, limit_seed};
use crate::hash::mix;
use crate::maps::BUCKETS;
use crate::packet::connection::ESTABLISHED;
use crate::packet::{Packet, protocol};

const SECOND_NS: u64 = 1_000_000_000;
const SYN: u32 = 0x02;

/// Whether the source has a token. Takes it if `is_charged`.
#[inline(always)]
pub fn has_token(packet: &Packet, is_charged: bool) -> bool {
    let rate = failsafe_rate();
    let burst = failsafe_burst();
    let Some(interval) = SECOND_NS.checked_div(rate as u64) else { return false };

    let source_hash = mix(mix(limit_seed(), packet.source[0]), packet.source[1]) as u32;
    let index = source_hash.wrapping_add(bucket_number(packet)) % FAILSAFE_BUCKETS;
    let Some(bucket) = BUCKETS.get_ptr_mut(packet.test_run * FAILSAFE_BUCKETS + index) else { return false };

    // The coarse clock suffices, because a bucket holds more than a few milliseconds of tokens.
    let now = coarse_ns();
    // SAFETY: an aligned word of the map. CPUs that race for a bucket may fail to charge a packet. This limit
    // tolerates that, whereas a lock would be too slow during a flood.
    let full_at = unsafe { (&raw mut (*bucket).full_at).read_volatile() };
    let charged_from = if full_at > now { full_at } else { now };
    let next_full_at = charged_from + interval;
    if next_full_at - now > interval * burst as u64 {
        return false;
    }
    if is_charged {
        // SAFETY: as above.
        unsafe { (&raw mut (*bucket).full_at).write_volatile(next_full_at) };
    }
    true
}

/// A source has three buckets: for SYNs and datagrams, for established connections, and for other segments. An upload therefore
/// takes no tokens from the handshake of the next login.
#[inline(always)]
fn bucket_number(packet: &Packet) -> u32 {
    if packet.protocol != protocol::TCP || packet.tcp_flags & SYN != 0 {
        0
    } else if packet.connection & ESTABLISHED != 0 {
        1
    } else {
        2
    }
}
