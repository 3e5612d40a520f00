//! Charges a packet to the token bucket of its rule and key. `ebpf/abi/src/limit.rs` describes the tables.

use sluice_abi::{
    BucketGroup, COST_DIGITS, Feature, LIMIT_BUCKETS, LIMIT_GROUPS, LIMIT_WAYS, Limit, LimitKey, Stat,
    TaggedBucket, UNITS_PER_NS, kind, limit_request,
};

use super::ban_table;
use crate::barrier::{computed, opaque};
use crate::clock::{coarse_ns, exact_ns, jiffies_ns};
use crate::constants::{enabled, limit_seed, tick_ns};
use crate::count::count_live_stat;
use crate::frame::{Access, Context, Frame};
use crate::hash::{last_word, mix, sum_of_words};
use crate::maps::{LIMIT_TABLES, LIMITS, REGIONS, TOKENS, TRACE};
use crate::packet::Packet;
use crate::token_bucket::{Depth, debt, take_within};

/// The offset of the source address in the Ethernet header.
const SOURCE_MAC: usize = 6;
/// A bucket that fills faster than this needs the exact clock. The coarse clock is cheaper, but advances by up to 10 ms at once.
const EXACT_CLOCK_BELOW: u64 = 50_000_000 * UNITS_PER_NS;
/// The longest packet into which the network stack merges segments, with BIG TCP.
const MAX_MERGED_BYTES: u64 = 512 << 10;
/// The attempts to charge a bucket exactly while other CPUs compete for it. Each one adds code to every inlined limit.
const TRIES: u32 = 1;
/// The bit of a tag that says that its key has exceeded the rate.
const EXCEEDED: u64 = 1;
const WAYS: u64 = LIMIT_WAYS as u64;
/// The bits of a request that hold the setting. The `limit_request` flags lie above them.
const SETTING_MASK: u32 = 0xffff;

/// Charges a parsed packet. Returns 1 if it exceeds the rate. Inlined, it would enlarge a frame of the deepest call chain.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn charge_packet(context: *mut Context, packet: *const Packet, setting: u32) -> u32 {
    // SAFETY: the caller passes a valid packet. The verifier requires the null check.
    let (Some(packet), Some(limit)) = (unsafe { packet.as_ref() }, LIMITS.get(setting)) else { return 0 };
    let mut request = setting | packet.test_run * limit_request::STAGED;
    let [high, low] = if limit.key == LimitKey::SourceMac as u32 {
        [0, source_mac(context)]
    } else {
        if packet.family == kind::FAMILY_V4 {
            request |= limit_request::IPV4;
        }
        if limit.key == LimitKey::Destination as u32 { packet.destination } else { packet.source }
    };
    is_over_limit(request, high, low, packet.length)
}

/// Returns the source MAC address as a number. The Ethernet header is always in the first buffer.
#[inline(always)]
fn source_mac(context: *mut Context) -> u64 {
    let frame = Frame::new(context).by(Access::FirstBuffer);
    frame.read::<u64>(SOURCE_MAC).map_or(0, |bytes| u64::from_be(bytes) >> 16)
}

/// Charges a frame of `length` bytes with the key `high` and `low`. Returns 1 if it exceeds the rate.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn is_over_limit(request: u32, high: u64, low: u64, length: u32) -> u32 {
    (charge(request, high, low, length) == Some(false)) as u32
}

/// Returns whether the packet is within the rate, or `None` if that cannot be known.
#[inline(always)]
pub fn charge(request: u32, high: u64, low: u64, length: u32) -> Option<bool> {
    let setting = request & SETTING_MASK;
    let limit = LIMITS.get(setting)?;
    let cost = cost(limit, length);
    let now = now(request, limit)?;
    let region = *REGIONS.get(setting)?;

    if !limit.has_keys() {
        // The pinned bucket is at this word, so another formula would lose it in an upgrade.
        let word = (mix(mix(limit_seed(), 0), 0) >> 32) as u32 % LIMIT_BUCKETS;
        let bucket = TOKENS.get_ptr_mut(region * LIMIT_BUCKETS + word)?;
        return Some(take_within::<TRIES>(bucket, depth(limit, cost), cost, now));
    }

    let tag = tag(request, limit, high, low);
    // A source that may be banned counts as above the rate, so that the fast path leaves it to the pipeline.
    if enabled(Feature::Bans)
        && request & limit_request::BANS != 0
        && ban_table::Group::of(tag)?.may_have_source()
    {
        return Some(false);
    }

    let group = group(region, tag)?;
    let Some(bucket) = bucket_with_tag(group, tag) else {
        return Some(admit_new_key(group, tag, depth(limit, cost), cost, now));
    };
    // SAFETY: aligned words of the map, which other CPUs may overwrite.
    let stored_tag = unsafe { &raw mut (*bucket).tag };
    // SAFETY: as above.
    let full_at = unsafe { &raw mut (*bucket).full_at };
    let is_within = take_within::<TRIES>(full_at, depth(limit, cost), cost, now);
    // SAFETY: as above. A flood writes only once, so that the CPUs can share the cache line.
    unsafe {
        if !is_within && stored_tag.read_volatile() == tag {
            stored_tag.write_volatile(tag | EXCEEDED);
        }
    }
    Some(is_within)
}

/// Charges the bucket with this hash. Returns 1 if the packet exceeds the rate.
///
/// With `charges_excess`, dropped packets are charged too. A sender then gets nothing until it slows down.
#[cfg(not(feature = "tc"))]
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn exceeds(setting: u32, hash: u64, length: u32, charges_excess: u32) -> u32 {
    let Some(limit) = LIMITS.get(setting) else { return 0 };
    // Older kernels verify this function whether it is called or not.
    if !enabled(Feature::Bans) {
        return 0;
    }

    let tag = computed(hash & !EXCEEDED);
    let cost = computed(cost(limit, length));
    let Some(group) = REGIONS.get(setting).and_then(|region| group(*region, tag)) else { return 0 };
    let Some(now) = now(0, limit) else { return 0 };
    let Some(bucket) = bucket_with_tag(group, tag) else {
        let is_within = admit_new_key(group, tag, depth(limit, cost), cost, now);
        return !is_within as u32;
    };
    // SAFETY: an aligned word of the map. A race forgives one packet.
    unsafe {
        let debt = debt((&raw const (*bucket).full_at).read_volatile(), limit.burst, now) + cost;
        if debt <= limit.burst || charges_excess != 0 {
            // The overdraft outlasts a step of the coarse clock.
            (&raw mut (*bucket).full_at).write_volatile(now + debt.min(limit.burst + EXACT_CLOCK_BELOW));
        }
        (debt > limit.burst) as u32
    }
}

/// Fills the bucket with this tag. The result is unused.
#[cfg(not(feature = "tc"))]
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn refill(setting: u32, tag: u64) -> u32 {
    let Some(bucket) = find(setting, tag) else { return 0 };
    // SAFETY: an aligned word of the map.
    unsafe { (&raw mut (*bucket).full_at).write_volatile(0) };
    1
}

/// Returns 1 if the key with this hash owns a bucket.
#[cfg(not(feature = "tc"))]
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn has_bucket(setting: u32, hash: u64) -> u32 {
    find(setting, hash & !EXCEEDED).is_some() as u32
}

#[cfg(not(feature = "tc"))]
#[inline(always)]
fn find(setting: u32, tag: u64) -> Option<*mut TaggedBucket> {
    let region = REGIONS.get(setting)?;
    if !enabled(Feature::Bans) {
        return None;
    }
    bucket_with_tag(group(*region, tag)?, tag)
}

/// Returns the time in which the bucket regains the tokens of this packet, in the units of [`UNITS_PER_NS`].
#[inline(always)]
fn cost(limit: &Limit, length: u32) -> u64 {
    let amount = if limit.bytes != 0 { length as u64 } else { 1 };
    amount.wrapping_mul(limit.cost) >> COST_DIGITS
}

/// Returns the depth of a bucket for a packet with this cost.
///
/// At the tc hooks, a merged packet can be longer than the burst. It may then overdraw a full bucket, or its connection would stall.
#[inline(always)]
fn depth(limit: &Limit, cost: u64) -> Depth {
    if cfg!(not(feature = "tc")) {
        return Depth::of_burst(limit.burst);
    }
    // The factor `bytes` is 0 or 1, which avoids a branch.
    let overdraft = limit.bytes as u64 * limit.cost * (MAX_MERGED_BYTES >> COST_DIGITS);
    Depth { allowed: limit.burst.max(cost), deepest: limit.burst + overdraft }
}

#[inline(always)]
fn group(region: u32, tag: u64) -> Option<*mut BucketGroup> {
    LIMIT_TABLES.get(region)?.get_ptr_mut((tag >> (u64::BITS - LIMIT_GROUPS.ilog2())) as u32)
}

/// Returns the seeded hash of a key, which identifies its bucket.
#[inline(always)]
pub fn tag(request: u32, limit: &Limit, high: u64, low: u64) -> u64 {
    let sum = if request & limit_request::IPV4 != 0 {
        // The addend separates an IPv4 address from every IPv6 address. It is inverted, because the seed of a test run is 0.
        last_word(low & limit.mask_v4).wrapping_add(!limit_seed())
    } else {
        sum_of_words([high & limit.mask[0], low & limit.mask[1]])
    };
    mix(sum >> 32, sum) & !EXCEEDED
}

#[inline(always)]
fn buckets(group: *mut BucketGroup) -> impl Iterator<Item = *mut TaggedBucket> {
    (0..LIMIT_WAYS).map(move |way| group.cast::<TaggedBucket>().wrapping_add(way))
}

#[inline(always)]
fn bucket_with_tag(group: *mut BucketGroup, tag: u64) -> Option<*mut TaggedBucket> {
    // SAFETY: an aligned word of the map, which other CPUs may overwrite.
    buckets(group).find(|bucket| unsafe { (&raw const (**bucket).tag).read_volatile() } & !EXCEEDED == tag)
}

/// Decides the first packet of a key, and gives the key the bucket with the least debt.
///
/// Forged sources send one packet each, so they displace each other and not the sources that keep sending. A key that has exceeded
/// the rate ranks one packet higher until its bucket is full, which matters when the burst is one packet. A displaced key loses only
/// its debt. The stores need no lock for the same reason: a race forgives one packet.
#[inline(always)]
fn admit_new_key(group: *mut BucketGroup, tag: u64, depth: Depth, cost: u64, now: u64) -> bool {
    if cost > depth.allowed {
        return false;
    }

    // The least debt, with the number of its bucket in the lowest bits.
    let mut least_debt = u64::MAX;
    for (way, bucket) in buckets(group).enumerate() {
        // SAFETY: aligned words of the map, which other CPUs may overwrite.
        let owner = unsafe { (&raw const (*bucket).tag).read_volatile() };
        // SAFETY: as above.
        let full_at = unsafe { (&raw const (*bucket).full_at).read_volatile() };
        let debt = debt(full_at, depth.deepest, now);
        // These are bits and not conditions, because a branch would multiply the verifier's work.
        let has_debt = opaque(debt.wrapping_neg()) >> 63;
        let is_kept = owner & EXCEEDED & has_debt;
        let debt = debt + cost * is_kept;
        least_debt = computed(least_debt.min(debt * WAYS + way as u64));
    }

    let fullest = group.cast::<TaggedBucket>().wrapping_add((least_debt % WAYS) as usize);
    // SAFETY: as above.
    unsafe {
        (&raw mut (*fullest).tag).write_volatile(tag);
        (&raw mut (*fullest).full_at).write_volatile(now + cost);
    }
    // A key that has sent only one packet is not busy, so a flood with random sources does not pay for the count.
    if least_debt / WAYS > cost {
        count_live_stat(Stat::LimitEvictions);
    }
    true
}

/// Returns the time in the units of [`UNITS_PER_NS`], or `None` for a test run that brings no time.
#[inline(always)]
fn now(request: u32, limit: &Limit) -> Option<u64> {
    let ns = if request & limit_request::STAGED != 0 {
        TRACE.get(0).map(|trace| trace.now).filter(|now| *now != 0)?
    } else if limit.burst < EXACT_CLOCK_BELOW {
        exact_ns()
    } else if limit.has_keys() && tick_ns() != 0 {
        // This clock needs no call. A rule without keys cannot use it, because its pinned bucket holds a time of the other clocks.
        jiffies_ns()
    } else {
        coarse_ns()
    };
    Some(ns * UNITS_PER_NS)
}
