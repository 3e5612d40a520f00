//! Estimates when the Service proxy of a node that was cut off has caught up.
//!
//! The proxy passes its health check while it still has the endpoints from before the outage. Its watch backs off, so
//! catching up may take as long as the outage lasted.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use crate::checks::CheckId;

/// The longest backoff of a Kubernetes watch, without jitter.
const MAX_WAIT: Duration = Duration::from_secs(30);

/// Keyed by the ping check, which all Services share.
#[derive(Default)]
pub struct Outages(BTreeMap<CheckId, Outage>);

struct Outage {
    /// `None` once the outage has ended.
    cut_off_since: Option<Instant>,
    caught_up_at: Instant,
}

impl Outages {
    /// Starts, extends or ends the outage of the node behind this ping, and updates the time at which it will have caught up.
    pub fn note(&mut self, ping: &CheckId, is_cut_off: bool, now: Instant) {
        if is_cut_off {
            let outage =
                self.0.entry(ping.clone()).or_insert(Outage { cut_off_since: None, caught_up_at: now });
            outage.cut_off_since.get_or_insert(now);
        }
        let Some(outage) = self.0.get_mut(ping) else { return };
        let Some(cut_off_since) = outage.cut_off_since else { return };
        let outage_length = now - cut_off_since;
        let watch_backoff = outage_length.min(MAX_WAIT);
        outage.caught_up_at = outage.caught_up_at.max(now + watch_backoff);
        if !is_cut_off {
            outage.cut_off_since = None;
        }
    }

    /// Returns the time at which the node's Service proxy will have caught up, or `None` if it already has.
    pub fn outdated_until(&self, ping: &CheckId, now: Instant) -> Option<Instant> {
        self.0.get(ping).map(|outage| outage.caught_up_at).filter(|until| now < *until)
    }

    pub fn retain(&mut self, is_needed: impl Fn(&CheckId) -> bool) {
        self.0.retain(|ping, _| is_needed(ping));
    }
}
