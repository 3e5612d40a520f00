//! Limits the samples of each sender, so that one node or switch cannot crowd out the others.

use std::collections::HashMap;

/// A sender may deliver the samples of this much time at once.
const BURST_MS: i64 = 1_000;
const MICROS_PER_MS: i64 = 1_000;
const MICROS_PER_SECOND: i64 = 1_000_000;
/// Senders that are tracked within one burst. Others have to wait.
const MAX_SENDERS: usize = 65_536;

/// By sender, the time in microseconds at which its bucket is full again.
#[derive(Default)]
pub struct SampleLimit(HashMap<String, i64>);

impl SampleLimit {
    /// Returns how many of `samples` the sender may deliver at `now`, in milliseconds.
    pub fn take(&mut self, sender: &str, samples: usize, per_second: u32, now: i64) -> usize {
        if self.0.len() >= MAX_SENDERS && !self.0.contains_key(sender) {
            return 0;
        }
        let now_us = now * MICROS_PER_MS;
        let sample_cost_us = (MICROS_PER_SECOND / i64::from(per_second.max(1))).max(1);
        let full_at = self.0.entry(sender.to_owned()).or_insert(now_us);
        *full_at = (*full_at).max(now_us);

        let budget_us = now_us + BURST_MS * MICROS_PER_MS - *full_at;
        let allowed = samples.min((budget_us / sample_cost_us).max(0) as usize);
        *full_at += allowed as i64 * sample_cost_us;
        allowed
    }

    /// Whether [`SampleLimit::take`] had room for the sender.
    pub fn tracks(&self, sender: &str) -> bool {
        self.0.contains_key(sender)
    }

    /// Forgets the senders whose buckets are full.
    pub fn expire(&mut self, now: i64) {
        self.0.retain(|_, full_at| *full_at > now * MICROS_PER_MS);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_sender_is_limited_without_affecting_another() {
        let mut limit = SampleLimit::default();
        assert_eq!(limit.take("loud", 1_000_000, 1_000, 0), 1_000);
        assert_eq!(limit.take("loud", 1_000_000, 1_000, 100), 100);
        assert_eq!(limit.take("quiet", 50, 1_000, 100), 50);
        limit.expire(2_000);
        assert!(limit.0.is_empty());
    }
}
