//! Lets the node that has all of a VIP's traffic take the VIP from a healthy owner.
//!
//! The node makes an active claim that is dated one second before the owner's. Every node ranks that claim higher, so
//! heartbeats need no field for the preference.

use std::time::{Duration, Instant};

use crate::claim::{Contender, Stage};

/// A node must be preferred for this long, so that a VIP does not follow each step of a rolling update.
const STEADY_AFTER: Duration = Duration::from_secs(2);
/// An owner that must keep its VIP gives its claim this date, which no other claim can precede.
pub const PINNED_DATE: u32 = 0;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Preference {
    #[default]
    None,
    Since(Instant),
    /// The node has taken the VIP once. It does not try again, because two nodes with different plans would take turns for ever.
    Used,
}

impl Preference {
    pub fn update(&mut self, is_preferred: bool, now: Instant) {
        if !is_preferred {
            *self = Preference::None;
        } else if *self == Preference::None {
            *self = Preference::Since(now);
        }
    }

    /// Returns the date of a claim that displaces the owner, if this node may make one now.
    pub fn winning_date(self, this_node: &Contender, owner: &Contender, now: Instant) -> Option<u32> {
        let Preference::Since(since) = self else { return None };
        // A pending owner may still find that another host uses the address.
        if now < since + STEADY_AFTER
            || owner.claim.stage != Stage::Active
            || owner.has_newer_plan_than(this_node)
        {
            return None;
        }
        // No date precedes that of a pinned owner, and this node must not look pinned itself.
        owner.claim.since.checked_sub(1).filter(|date| *date > PINNED_DATE)
    }
}
