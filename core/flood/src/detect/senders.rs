//! Tracks which senders are new. The traffic in a new sender's first samples may have been there all along.

use std::collections::HashMap;
use std::sync::Arc;

/// The time in which a new sender's usual rates are measured.
pub(crate) const WARM_UP_MS: i64 = 3_000;
/// A sender is new again after this long. An idle agent sends an empty batch every four seconds.
const SILENCE_MS: i64 = 12_000;

#[derive(Default)]
pub(crate) struct Senders(HashMap<Arc<str>, Heard>);

struct Heard {
    warm_at: i64,
    last: i64,
}

impl Senders {
    /// Records a batch. Returns the end of the sender's warm-up, unless that has passed.
    pub fn hear(&mut self, sender: &Arc<str>, now: i64) -> Option<i64> {
        let heard = self.0.entry(sender.clone()).or_insert(Heard { warm_at: now + WARM_UP_MS, last: now });
        heard.last = now;
        (now < heard.warm_at).then_some(heard.warm_at)
    }

    pub fn forget_silent(&mut self, now: i64) {
        self.0.retain(|_, heard| now - heard.last < SILENCE_MS);
    }
}
