//! The SYN challenge: a source gets its SYNs through once it has shown that it receives packets at its address.
//!
//! `docs/design/defences.md` explains the method.

pub mod reply;

use aya_ebpf::bindings::xdp_md;
use aya_ebpf::helpers::generated::bpf_ktime_get_coarse_ns;
use sluice_abi::{
    Counted, Feature, REPLIES_PER_NETWORK, REPLY_BUCKETS, SYNS_PER_TRUSTED_SOURCE, SipHash, TRUST_SECONDS,
    TRUSTED_SLOTS, TrustedSource, kind,
};

use crate::constants::{enabled, limit_seed, multiplier};
use crate::count::count;
use crate::frame::{Frame, OFFSET_MASK};
use crate::hash::{mix, sum_of_words};
use crate::maps::{ENTRIES, REPLIES, TRUSTED};
use crate::packet::connection::GETS_CHALLENGE;
use crate::packet::{Packet, SPECIAL};
use crate::retry::admits_retry;
use crate::token_bucket::take_packet;

const SYN: u32 = 0x02;
const RST: u32 = 0x04;
const ACK: u32 = 0x10;
/// Seconds are units of 2^30 ns here. A cookie is valid in its period of 2^36 ns, about a minute, and in the next.
const SECOND_SHIFT: u32 = 30;
const PERIOD_SHIFT: u32 = 36;

/// Counts a packet that a Challenge entry has chosen. Returns 1 if it must be dropped.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn challenge(context: *mut xdp_md, packet: *mut Packet) -> u32 {
    // SAFETY: the caller's packet, or null in the verifier's eyes.
    let Some(packet) = (unsafe { packet.as_mut() }) else { return 0 };
    // Older kernels verify this function whether it is called or not.
    if !enabled(Feature::Challenge) {
        return 0;
    }
    // A load balancer has already challenged what comes out of its tunnel.
    let is_syn = packet.tcp_flags & (SPECIAL | SYN | RST | ACK) == SYN && packet.decapsulated == 0;
    let is_dropped = is_syn && !is_trusted(packet) && !is_retried(context, packet);
    if is_dropped && may_reply(packet) {
        packet.connection |= GETS_CHALLENGE;
    }
    let slot = ENTRIES.get(packet.chosen.wrapping_sub(1)).slot;
    count(packet, slot as u32, if is_dropped { Counted::Drop } else { Counted::Continue });
    is_dropped as u32
}

#[inline(always)]
pub fn may_be_answer(packet: &Packet) -> bool {
    packet.tcp_flags & (SPECIAL | SYN | RST) == RST && packet.staged == 0
}

/// Returns 1 if the RST answers a challenge. Its source is then trusted.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn accept_answer(context: *mut xdp_md, packet: *const Packet) -> u32 {
    // SAFETY: the caller's packet, or null in the verifier's eyes.
    let Some(packet) = (unsafe { packet.as_ref() }).filter(|_| enabled(Feature::Challenge)) else { return 0 };
    let Some(answer) = sequence(context, packet) else { return 0 };
    let (now, period) = (now(), period());
    // The cookie's lowest bit is that of its period.
    if cookie(packet, period.wrapping_sub((period ^ answer) & 1)) != answer {
        return 0;
    }
    if let Some((source, tag)) = trusted_slot(packet) {
        // SAFETY: an aligned word of the map.
        unsafe {
            (&raw mut (*source).identity)
                .write_volatile((tag as u64) << 32 | (now >> SECOND_SHIFT) as u32 as u64)
        };
    }
    1
}

/// Returns the number that a challenge acknowledges, and that the client's RST repeats.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn cookie(packet: *const Packet, period: u32) -> u32 {
    // SAFETY: the caller's packet, or null in the verifier's eyes.
    let Some(packet) = (unsafe { packet.as_ref() }) else { return 0 };
    let hash = SipHash::<1, 3>::new([limit_seed(), multiplier::<0>()]);
    let hash = hash.with(packet.source[0]).with(packet.source[1]).with(sum_of_words(packet.destination));
    hash.finish((packet.destination_port as u16 as u64) << 32 | period as u64, 30) as u32 & !1 | period & 1
}

#[inline(always)]
fn now() -> u64 {
    // SAFETY: a helper without arguments.
    unsafe { bpf_ktime_get_coarse_ns() }
}

#[inline(always)]
fn period() -> u32 {
    (now() >> PERIOD_SHIFT) as u32
}

#[inline(always)]
fn sequence(context: *mut xdp_md, packet: &Packet) -> Option<u32> {
    Frame::new(context).read((packet.transport as usize + 4) & OFFSET_MASK).map(u32::from_be)
}

#[inline(always)]
fn address_hash(address: [u64; 2]) -> u64 {
    let sum = sum_of_words(address);
    mix(sum >> 32, sum)
}

/// Returns the slot of the packet's source, and its tag.
#[inline(always)]
fn trusted_slot(packet: &Packet) -> Option<(*mut TrustedSource, u32)> {
    let hash = address_hash(packet.source);
    Some((TRUSTED.get_ptr_mut((hash >> 32) as u32 % TRUSTED_SLOTS)?, hash as u32))
}

/// Whether the source is trusted and within its rate. The rate bounds a flood that forges its address.
#[inline(always)]
fn is_trusted(packet: &Packet) -> bool {
    trusted_slot(packet).is_some_and(|(source, tag)| {
        // SAFETY: aligned words of the map.
        let (identity, bucket) =
            unsafe { ((&raw const (*source).identity).read_volatile(), &raw mut (*source).full_at) };
        (identity >> 32) as u32 == tag && {
            let now = now();
            ((now >> SECOND_SHIFT) as u32).wrapping_sub(identity as u32) < TRUST_SECONDS
                && take_packet::<SYNS_PER_TRUSTED_SOURCE, SYNS_PER_TRUSTED_SOURCE>(bucket, now)
        }
    })
}

/// Whether the SYN is admitted as a retransmission. That lets a client in whose challenge or answer was lost or filtered.
#[inline(always)]
fn is_retried(context: *mut xdp_md, packet: &Packet) -> bool {
    sequence(context, packet).is_some_and(|sequence| {
        let ports = (packet.source_port << 16 | packet.destination_port) as u64;
        admits_retry(mix(address_hash(packet.source), ports << 32 | sequence as u64), 1) != 0
    })
}

/// Limits the challenges to each /24 or /48, so that forged SYNs cannot flood a third party. Multicast sources get none.
#[inline(always)]
fn may_reply(packet: &Packet) -> bool {
    let [high, low] = packet.source;
    let (network, is_multicast) = if packet.is_v6() {
        ([high >> 16, 0], high >> 56 == 0xff)
    } else {
        ([0, low >> 8], low as u32 >= 0xe000_0000)
    };
    let bucket = || REPLIES.get_ptr_mut((address_hash(network) >> 32) as u32 % REPLY_BUCKETS);
    packet.fragment == kind::WHOLE
        && !is_multicast
        && bucket()
            .is_some_and(|bucket| take_packet::<REPLIES_PER_NETWORK, REPLIES_PER_NETWORK>(bucket, now()))
}
