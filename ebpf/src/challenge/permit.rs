//! Decides whether the node may send a challenge or a truncated answer. `ebpf/abi/src/reply.rs` describes the budgets.

use sluice_abi::UNITS_PER_NS;
use sluice_abi::reply::{self, BURST, SERVICE_WINDOW};

use super::segment::Segment;
use crate::clock::jiffies_ns;
use crate::frame::Frame;
use crate::maps::REPLIES;
use crate::reply::limits::{may_reply_from_mac, tokens, unless_wrapped};
use crate::token_bucket::{debt, take};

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
    if limits_network && !segment.network_bucket().take() {
        return false;
    }
    // A program without an agent ignores the map `REPLIES`.
    if budget.word(reply::INTERVAL) == 0 {
        return true;
    }
    budget.charge(segment.source_hash());
    may_reply_from_mac(frame)
}
