//! Limits the rate of the ARP or NDP frames that this node sends unasked.

use std::time::{Duration, Instant};

/// Ten frames per second. By default, dynamic ARP inspection disables a port above 15.
pub const ARP_GAP: Duration = Duration::from_millis(100);
/// Switches have no such default for NDP.
pub const NDP_GAP: Duration = Duration::from_millis(20);
/// Replies delay the next frame up to this time after the last one, so a flood of requests cannot stop a failover.
const MAX_GAP: Duration = Duration::from_millis(500);
/// The interval between refreshes, whatever the number of VIPs.
const REFRESH_GAP: Duration = Duration::from_secs(5);

pub struct Pacer {
    gap: Duration,
    sent_at: Option<Instant>,
    /// The replies since `sent_at`.
    replies: u32,
}

impl Pacer {
    pub fn new(gap: Duration) -> Pacer {
        Pacer { gap, sent_at: None, replies: 0 }
    }

    /// Whether the next frame may be sent. Each reply since the last frame adds one gap to the wait.
    pub fn allows(&self, now: Instant) -> bool {
        let gap = self.gap.saturating_mul(self.replies.saturating_add(1)).min(MAX_GAP);
        self.sent_at.is_none_or(|sent_at| now >= sent_at + gap)
    }

    pub fn allows_refresh(&self, now: Instant) -> bool {
        self.sent_at.is_none_or(|sent_at| now >= sent_at + REFRESH_GAP)
    }

    pub fn on_sent(&mut self, now: Instant) {
        self.sent_at = Some(now);
        self.replies = 0;
    }

    /// Replies are never delayed, but the switch counts them too.
    pub fn on_reply(&mut self) {
        self.replies = self.replies.saturating_add(1);
    }
}
