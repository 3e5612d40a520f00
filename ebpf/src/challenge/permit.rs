//! Decides whether the node may send a reply. `ebpf/abi/src/reply.rs` describes the budgets.

use sluice_abi::reply::{self, BURST, SERVICE_WINDOW, Tokens};
use sluice_abi::{NETWORK_BUCKETS, REPLIES_PER_NETWORK, UNITS_PER_NS};

use super::segment::Segment;
use crate::barrier::{opaque, prefetch};
use crate::clock::jiffies_ns;
use crate::direct_value::direct_value;
use crate::frame::{Frame, interface};
use crate::maps::{REPLIES, REPLY_TOKENS};
use crate::token_bucket::{debt, take};

/// The bucket that limits the replies to a /24 or a /48, so that forged packets cannot flood a third party.
///
/// It has no lock, so a race lets one more reply pass.
pub struct NetworkBucket(*mut u16);

impl NetworkBucket {
    #[inline(always)]
    pub fn of(segment: &Segment) -> NetworkBucket {
        let index = opaque(segment.network_hash() >> 32) as usize % NETWORK_BUCKETS as usize;
        // SAFETY: an element of the map's value.
        NetworkBucket(unsafe { &raw mut (*tokens()).networks[index] })
    }

    #[inline(always)]
    pub fn prefetch(self) {
        // SAFETY: the word is in the map.
        unsafe { prefetch(self.0) }
    }

    /// Takes the token for a reply. Returns false if the bucket is empty.
    ///
    /// A bucket that has been idle for so long that its time wraps seems to be in debt for a second.
    #[inline(always)]
    pub fn take(self) -> bool {
        // The time is in units of 10 ms: 429 / 2^32 is about 1 / 10^7.
        let now = ((jiffies_ns() >> 16) * 429 >> 16) as u16;
        // SAFETY: an aligned word of the map.
        let debt = unsafe { self.0.read_volatile() }.wrapping_sub(now) as u64;
        // The debt counts replies, because each costs one unit. A higher debt than the limit is a time that has wrapped around.
        let has_token = debt != REPLIES_PER_NETWORK;
        if has_token {
            let new_debt = 1 + unless_wrapped(debt, REPLIES_PER_NETWORK) as u16;
            // SAFETY: as above.
            unsafe { self.0.write_volatile(now.wrapping_add(new_debt)) };
        }
        has_token
    }

    #[inline(always)]
    pub fn refund(self, replies: u16) {
        // SAFETY: an aligned word of the map.
        unsafe { self.0.write_volatile(self.0.read_volatile().wrapping_sub(replies)) };
    }
}

/// Returns the debt, or 0 if it exceeds `max_debt` because it has wrapped around. A branch would double the verifier's work.
#[inline(always)]
fn unless_wrapped(debt: u64, max_debt: u64) -> u64 {
    let ones_if_wrapped = (opaque(max_debt.wrapping_sub(debt) | debt) as i64 >> 63) as u64;
    debt & !ones_if_wrapped
}

/// The state of the node's budget for a service.
struct Budget {
    /// The node's row of `REPLIES`.
    row: *mut u64,
    /// The service's level, which its replies move ahead of the clock.
    level: *mut u64,
    /// The part of the service's window that its recent replies leave free, in nanoseconds.
    room: u64,
}

impl Budget {
    /// Returns `None` if the service must wait.
    #[inline(always)]
    fn available(segment: &Segment) -> Option<Budget> {
        let row = REPLIES.get_ptr_mut(reply::BUDGET_ROW)?.cast::<u64>();
        let now = jiffies_ns();
        // SAFETY: aligned words of the maps.
        unsafe {
            let level = &raw mut (*tokens()).services[segment.service().row()];
            let room =
                SERVICE_WINDOW - unless_wrapped(level.read_volatile().wrapping_sub(now), SERVICE_WINDOW);
            // The more room a service has, the more of the reserve it may use.
            let depth = (BURST + reply::RESERVE * room / SERVICE_WINDOW) * UNITS_PER_NS;
            let debt = debt(row.add(reply::BUCKET).read_volatile(), depth, now * UNITS_PER_NS);
            (debt <= depth).then_some(Budget { row, level, room })
        }
    }

    #[inline(always)]
    fn word(&self, number: usize) -> u64 {
        // SAFETY: an aligned word of the row.
        unsafe { self.row.add(number).read_volatile() }
    }

    /// Charges a reply to the budget and to its service. Only one reply of each batch pays, for all of them. A secret hash and the time
    /// choose that reply.
    #[inline(always)]
    fn charge(&self, hash: u64) {
        let now = jiffies_ns();
        let batch_mask = self.word(reply::BATCH_MASK);
        // The shift turns the time into about milliseconds.
        let pays_for_batch = (hash ^ now >> 20) & batch_mask == 0;
        if !pays_for_batch {
            return;
        }

        let cost = self.word(reply::INTERVAL) * (batch_mask + 1);
        let max_debt = (BURST + reply::RESERVE + cost) * UNITS_PER_NS;
        take::<1>(self.row.wrapping_add(reply::BUCKET), max_debt, cost * UNITS_PER_NS, now * UNITS_PER_NS);

        // The level rises by a part of the remaining room, so it never leaves the window.
        let used = (cost * reply::QUIET_SHARES).min(SERVICE_WINDOW / 2) * self.room / SERVICE_WINDOW;
        // SAFETY: an aligned word of the map. A race forgives one batch.
        unsafe { self.level.write_volatile(now + SERVICE_WINDOW - self.room + used) };
    }
}

#[inline(always)]
fn tokens() -> *mut Tokens {
    // SAFETY: the map's only element.
    unsafe { direct_value!(REPLY_TOKENS => Tokens) }
}

#[inline(always)]
pub fn has_budget(segment: &Segment) -> bool {
    Budget::available(segment).is_some()
}

/// The value of `limits_network` for all replies but those of a traffic check.
pub const LIMITS_NETWORK: bool = true;

/// Returns whether the node may reply, and charges the node's budget. With `limits_network`, it also charges the bucket of the source's
/// network.
///
/// The source must be unicast, and the frame's destination MAC address must be allowed as the source of a reply.
#[inline(always)]
pub fn take_permit(frame: Frame, segment: &Segment, limits_network: bool) -> bool {
    let Some(budget) = Budget::available(segment) else { return false };
    if segment.is_from_multicast() {
        return false;
    }
    if limits_network && !NetworkBucket::of(segment).take() {
        return false;
    }
    // A program without an agent ignores the map `REPLIES`.
    if budget.word(reply::INTERVAL) == 0 {
        return true;
    }
    budget.charge(segment.source_hash());
    may_reply_from_mac(frame)
}

/// Whether the interface may send replies from the frame's destination MAC address.
#[inline(always)]
fn may_reply_from_mac(frame: Frame) -> bool {
    let ingress = interface(frame.context());
    let Some(mac) = frame.read::<u64>(0) else { return false };
    let key = reply::key(ingress, u64::from_le(mac));

    let Some(row) = REPLIES.get_ptr(reply::row(key)) else { return false };
    let words = row.cast::<u64>();
    // SAFETY: aligned words of the row.
    (0..size_of::<reply::Row>() / size_of::<u64>())
        .any(|word| unsafe { words.add(word).read_volatile() } == key)
}
