//! Estimates when the Service proxy of a node that was cut off has caught up. No I/O.
//!
//! The proxy passes its health check while it still has the endpoints from before the outage. Its watch backs off, and so may need as
//! long again as the outage has lasted.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use super::Key;

/// The longest backoff of a Kubernetes watch, without its random part.
const MAX_WAIT: Duration = Duration::from_secs(30);

#[derive(Default)]
pub struct Outages(BTreeMap<Key, Outage>);

struct Outage {
    /// `None` once the outage has ended.
    since: Option<Instant>,
    caught_up_at: Instant,
}

impl Outages {
    pub fn note(&mut self, key: &Key, is_cut_off: bool, now: Instant) {
        if is_cut_off {
            let outage = self.0.entry(key.clone()).or_insert(Outage { since: None, caught_up_at: now });
            outage.since.get_or_insert(now);
        }
        let Some(outage) = self.0.get_mut(key) else { return };
        let Some(since) = outage.since else { return };
        outage.caught_up_at = outage.caught_up_at.max(now + MAX_WAIT.min(now - since));
        outage.since = is_cut_off.then_some(since);
    }

    pub fn may_be_outdated(&self, key: &Key, now: Instant) -> bool {
        self.0.get(key).is_some_and(|outage| now < outage.caught_up_at)
    }

    pub fn retain(&mut self, is_needed: impl Fn(&Key) -> bool) {
        self.0.retain(|key, _| is_needed(key));
    }
}
