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

    /// A bucket that has been idle for so long that its time wraps seems to be in debt for one second.
    #[inline(always)]
    pub fn take(self) -> bool {
        // This divides by 10 ms.
        let now = ((jiffies_ns() >> 16) * 429 >> 16) as u16;
        // SAFETY: an aligned word of the map.
        let debt = unsafe { self.0.read_volatile() }.wrapping_sub(now) as u64;
        if debt != REPLIES_PER_NETWORK {
            // SAFETY: as above.
            unsafe { self.0.write_volatile(now.wrapping_add(1 + up_to(debt, REPLIES_PER_NETWORK) as u16)) };
        }
        debt != REPLIES_PER_NETWORK
    }

    #[inline(always)]
    pub fn refund(self, replies: u16) {
        // SAFETY: an aligned word of the map.
        unsafe { self.0.write_volatile(self.0.read_volatile().wrapping_sub(replies)) };
    }
}

/// Returns the debt, or 0 if it exceeds `most` because it has wrapped around. A branch would double the verifier's work.
#[inline(always)]
fn up_to(debt: u64, most: u64) -> u64 {
    debt & !((opaque(most.wrapping_sub(debt) | debt) as i64 >> 63) as u64)
}

/// The state of the node's budget for one service.
struct Budget {
    row: *mut u64,
    level: *mut u64,
    /// The part of the service's window that its recent replies leave free, in nanoseconds.
    room: u64,
}

impl Budget {
    /// Returns `None` if the service must wait.
    #[inline(always)]
    fn available(segment: &Segment) -> Option<Budget> {
        let (row, now) = (REPLIES.get_ptr_mut(reply::BUDGET_ROW)?.cast::<u64>(), jiffies_ns());
        // SAFETY: aligned words of the maps.
        unsafe {
            let level = &raw mut (*tokens()).services[segment.service().row()];
            let room = SERVICE_WINDOW - up_to(level.read_volatile().wrapping_sub(now), SERVICE_WINDOW);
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

    /// A secret hash and the time choose the reply that pays for its whole batch.
    #[inline(always)]
    fn charge(&self, hash: u64) {
        let (now, batch) = (jiffies_ns(), self.word(reply::BATCH_MASK));
        if (hash ^ now >> 20) & batch != 0 {
            return;
        }
        let cost = self.word(reply::INTERVAL) * (batch + 1);
        let most = (BURST + reply::RESERVE + cost) * UNITS_PER_NS;
        take::<1>(self.row.wrapping_add(reply::BUCKET), most, cost * UNITS_PER_NS, now * UNITS_PER_NS);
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

/// Charges the node's budget and, with `limits_network`, the bucket of the source's network. It also checks that the source is unicast,
/// and that the frame's destination MAC address may be the source of a reply.
#[inline(always)]
pub fn take_permit(frame: Frame, segment: &Segment, limits_network: bool) -> Option<()> {
    let budget = Budget::available(segment)?;
    (!segment.is_from_multicast() && (!limits_network || NetworkBucket::of(segment).take())).then_some(())?;
    if budget.word(reply::INTERVAL) == 0 {
        return Some(());
    }
    budget.charge(segment.source_hash());
    let key = reply::key(interface(frame.context()), u64::from_le(frame.read(0)?));
    let row = REPLIES.get_ptr(reply::row(key))?.cast::<u64>();
    // SAFETY: aligned words of the row.
    (0..size_of::<reply::Row>() / 8).any(|word| unsafe { row.add(word).read_volatile() } == key).then_some(())
}
