//! The drop stream. While it is off, it costs one load per packet.
//!
//! A packet needs a token of its sender, and then one of its counter slot. A plain token bucket would give each new token to a
//! steady flood, and none to a burst. A bucket may therefore be overdrawn, and each borrowed token halves the chance of its next
//! packet. A sample's weight is the inverse of its chance, so the sum of the weights is an unbiased estimate of the packets.
//!
//! Forged sources have tokens in all the senders' buckets. A slot that is deeply overdrawn therefore applies most of its halvings first,
//! so that few packets of such a flood touch those buckets.

use core::ptr::read_volatile;

use aya_ebpf::helpers::generated::{bpf_get_prandom_u32, bpf_ktime_get_ns};
use sluice_abi::{Feature, FullAt, SENDER_BUCKETS, SENDERS_PER_SLOT, Stat, UNITS_PER_NS, sampling_hash};

use super::{SAMPLING, copy_header, publish, slot, state};
use crate::clock::{coarse_ns, jiffies_ns};
use crate::constants::{enabled, is_egress};
use crate::count::count_live_stat;
use crate::frame::{Context, LOOPBACK, interface};
use crate::hash::mix;
use crate::maps::{SAMPLE_TOKENS, SENDER_TOKENS, STATISTICS};
use crate::packet::Packet;
use crate::token_bucket;

/// Keeps a weight within 32 bits.
const MAX_BORROWED: u64 = 31;
/// A slot applies this many halvings after the sender's bucket. It takes over 300 busy senders to exceed them, so a few noisy ones
/// cannot cause early halvings, which would hide the quiet ones.
const LATE_HALVINGS: u64 = 6;

/// Whether the agent has turned the stream on. It may have timed out since.
#[inline(always)]
pub fn is_stream_on() -> bool {
    enabled(Feature::DropStream) && until() != 0
}

/// Returns the time at which the stream ends, or 0 if it is off.
#[inline(always)]
fn until() -> u64 {
    // SAFETY: an aligned word, which user space writes.
    unsafe { read_volatile(&raw const SAMPLING.until) }
}

/// Folds the packet's remote address into one word. For an outgoing packet, the destination takes the sender's place.
#[inline(always)]
pub fn sender(packet: &Packet) -> u64 {
    let [high, low] = if is_egress() { packet.destination } else { packet.source };
    high ^ low
}

/// Publishes a frame of `length` bytes if it is chosen. The result is unused.
#[unsafe(no_mangle)]
#[inline(never)]
pub extern "C" fn sample_drop(context: *mut Context, length: u32, origin: u64, sender: u64) -> u64 {
    if interface(context) == LOOPBACK || coarse_ns() >= until() {
        return 0;
    }
    let slot = slot(origin);
    let Some(weight) = take_tokens(slot, sender) else {
        count_live_stat(Stat::SamplesSuppressed);
        return 0;
    };

    let Some(state) = state() else { return 0 };
    // SAFETY: a helper without arguments.
    state.sample.time = unsafe { bpf_ktime_get_ns() };
    state.sample.slot = slot;
    state.sample.rate = weight;
    copy_header(context, length, &mut state.sample);
    if !publish(&mut state.sample, interface(context), origin) {
        count_live_stat(Stat::SamplesLost);
    }
    0
}

/// Whether [`sample_drop`] may choose the packet. If not, the packet counts as suppressed. Most packets of a flood then need no call.
#[inline(always)]
pub fn may_choose(slot: u32, sender: u64) -> bool {
    let rate = Rate::of_sender();
    let is_candidate = Bucket::of_slot(rate, slot)
        .is_some_and(|slot_bucket| passes_sender(rate, slot_bucket, slot, sender).is_some());
    if !is_candidate {
        count_live_stat(Stat::SamplesSuppressed);
    }
    is_candidate
}

/// Returns the sender's bucket if the packet passes the slot's early halvings and the sender's own. It takes no token.
#[inline(always)]
fn passes_sender(rate: Rate, slot_bucket: Bucket, slot: u32, sender: u64) -> Option<Bucket> {
    let random = halve(packet_hash(), slot_bucket.early_halvings())?;
    let sender_bucket = Bucket::of_sender(rate, slot, sender)?;
    halve(random, sender_bucket.borrowed)?;
    Some(sender_bucket)
}

/// Returns the packet's weight, or `None` if it is not chosen.
#[inline(always)]
fn take_tokens(slot: u32, sender: u64) -> Option<u32> {
    let rate = Rate::of_sender();
    let slot_bucket = Bucket::of_slot(rate, slot)?;
    let sender_weight = passes_sender(rate, slot_bucket, slot, sender)?.take()?;

    // SAFETY: a helper without arguments.
    let random = u64::from(unsafe { bpf_get_prandom_u32() }) << 32;
    halve(random, slot_bucket.late_halvings())?;
    let slot_weight = slot_bucket.take()?;
    Some((sender_weight * slot_weight).min(u32::MAX.into()) as u32)
}

/// Halves a packet's chance this many times, by the highest bits of its random number. Returns the unused bits if the packet passes.
#[inline(always)]
fn halve(random: u64, halvings: u64) -> Option<u64> {
    if random > u64::MAX >> halvings { None } else { Some(random << halvings) }
}

/// Returns a random number that follows from the CPU's packet counter, so a second call for the same packet repeats it.
#[inline(always)]
fn packet_hash() -> u64 {
    let packets = if enabled(Feature::Sampling) { Stat::SamplePool } else { Stat::Packets };
    sampling_hash(STATISTICS.get(packets as u32).map_or(0, |count| *count))
}

/// A bucket's settings and the current time, in the units of `token_bucket`. They are read once for a packet, to keep the code short.
#[derive(Clone, Copy)]
struct Rate {
    interval: u64,
    burst: u64,
    now: u64,
}

impl Rate {
    #[inline(always)]
    fn of_sender() -> Rate {
        let now = jiffies_ns() * UNITS_PER_NS;
        // SAFETY: an aligned word, which user space writes.
        let interval_ns = unsafe { read_volatile(&raw const SAMPLING.interval) };
        // SAFETY: as above.
        let burst_ns = unsafe { read_volatile(&raw const SAMPLING.burst) };
        Rate { interval: interval_ns as u64 * UNITS_PER_NS, burst: burst_ns as u64 * UNITS_PER_NS, now }
    }

    #[inline(always)]
    fn overdraft_limit(self) -> u64 {
        self.burst + MAX_BORROWED * self.interval
    }

    /// Returns the number of tokens by which the next packet would overdraw a bucket.
    #[inline(always)]
    fn borrowed(self, full_at: FullAt) -> u64 {
        let debt = token_bucket::debt(full_at, self.overdraft_limit(), self.now) + self.interval;
        if debt <= self.burst {
            return 0;
        }
        // The overdraft is rounded up to whole tokens.
        let overdraft = debt - self.burst;
        ((overdraft - 1).checked_div(self.interval).unwrap_or(0) + 1) & MAX_BORROWED
    }
}

/// A token bucket, as the packet found it.
#[derive(Clone, Copy)]
struct Bucket {
    full_at: *mut FullAt,
    rate: Rate,
    /// The number of tokens by which the packet would overdraw the bucket. Each one halves its chance.
    borrowed: u64,
}

impl Bucket {
    #[inline(always)]
    fn of_sender(rate: Rate, slot: u32, sender: u64) -> Option<Bucket> {
        let index = (mix(mix(0, sender), slot.into()) >> 32) as u32 % SENDER_BUCKETS;
        Some(Bucket::read(SENDER_TOKENS.get_ptr_mut(index)?, rate))
    }

    #[inline(always)]
    fn of_slot(sender_rate: Rate, slot: u32) -> Option<Bucket> {
        let rate = Rate { interval: sender_rate.interval / SENDERS_PER_SLOT, ..sender_rate };
        Some(Bucket::read(SAMPLE_TOKENS.get_ptr_mut(slot)?, rate))
    }

    #[inline(always)]
    fn read(full_at: *mut FullAt, rate: Rate) -> Bucket {
        // SAFETY: an aligned word of a map, which other CPUs write.
        let borrowed = rate.borrowed(unsafe { full_at.read_volatile() });
        Bucket { full_at, rate, borrowed }
    }

    /// Returns the number of halvings that a slot applies before the sender's bucket.
    #[inline(always)]
    fn early_halvings(self) -> u64 {
        self.borrowed - self.late_halvings()
    }

    #[inline(always)]
    fn late_halvings(self) -> u64 {
        self.borrowed.min(LATE_HALVINGS)
    }

    /// Takes a token for a packet that has passed all the bucket's halvings, and returns the packet's weight.
    #[inline(always)]
    fn take(self) -> Option<u64> {
        let Bucket { full_at, rate, borrowed } = self;
        let has_token = token_bucket::take::<1>(full_at, rate.overdraft_limit(), rate.interval, rate.now);
        has_token.then_some(1 << borrowed)
    }
}
