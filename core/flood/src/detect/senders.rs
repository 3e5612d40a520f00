//! Tracks which senders are new. The traffic in a new sender's first samples may have been there all along.

use std::collections::HashMap;
use std::sync::Arc;

/// The time in which a new sender's usual rates are measured.
pub(crate) const WARM_UP_MS: i64 = 3_000;
/// A sender is new again after this long. An idle agent sends an empty batch every four seconds.
const SILENCE_MS: i64 = 12_000;

#[derive(Default)]
pub(crate) struct Senders(HashMap<Arc<str>, Activity>);

struct Activity {
    /// The end of the sender's warm-up.
    warm_at: i64,
    last_batch_at: i64,
}

impl Senders {
    /// Records a batch. Returns the end of the sender's warm-up, unless that has passed.
    pub fn record_batch(&mut self, sender: &Arc<str>, now: i64) -> Option<i64> {
        let activity = self
            .0
            .entry(sender.clone())
            .or_insert(Activity { warm_at: now + WARM_UP_MS, last_batch_at: now });
        activity.last_batch_at = now;
        (now < activity.warm_at).then_some(activity.warm_at)
    }

    pub fn forget_silent(&mut self, now: i64) {
        self.0.retain(|_, activity| now - activity.last_batch_at < SILENCE_MS);
    }
}
