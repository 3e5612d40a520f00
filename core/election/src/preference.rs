//! Lets the node that has all of a VIP's traffic take the VIP from a healthy owner.

use std::time::{Duration, Instant};

/// A node must be preferred for this long, so that a VIP does not follow each step of a rolling update.
const STEADY_AFTER: Duration = Duration::from_secs(2);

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

    /// Whether this node may take the VIP from its owner now.
    pub fn is_due(self, now: Instant) -> bool {
        matches!(self, Preference::Since(since) if now >= since + STEADY_AFTER)
    }
}
