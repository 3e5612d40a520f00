//! Estimates when the Service proxy of a node that was cut off has caught up.
//!
//! The proxy passes its health check while it still has the endpoints from before the outage. Its watch backs off, so
//! catching up may take as long as the outage lasted. An outage also leaves claims to the UDP sessions that have moved.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use sluice_abi::FLOW_TIME_SHIFT;
use sluice_abi::strays::UDP_LIFETIME;

use crate::checks::CheckId;

/// The longest backoff of a Kubernetes watch, without jitter.
const MAX_WAIT: Duration = Duration::from_secs(30);
/// A node's claim to a UDP session has ended this long after its last answer. The flow table's clock advances in whole ticks.
const CLAIM_LIFETIME: Duration = Duration::from_nanos((UDP_LIFETIME as u64 + 2) << FLOW_TIME_SHIFT);

/// Keyed by the ping check, which all Services share.
#[derive(Default)]
pub struct Outages(BTreeMap<CheckId, Outage>);

struct Outage {
    /// `None` once the outage has ended.
    cut_off_since: Option<Instant>,
    /// The last time at which the node was cut off.
    returned_at: Instant,
    caught_up_at: Instant,
}

impl Outages {
    /// Starts, extends or ends the outage of the node behind this ping, and updates the time at which it will have caught up.
    pub fn note(&mut self, ping: &CheckId, is_cut_off: bool, now: Instant) {
        if is_cut_off {
            let new_outage = Outage { cut_off_since: None, returned_at: now, caught_up_at: now };
            let outage = self.0.entry(ping.clone()).or_insert(new_outage);
            outage.cut_off_since.get_or_insert(now);
        }
        let Some(outage) = self.0.get_mut(ping) else { return };
        let Some(cut_off_since) = outage.cut_off_since else { return };
        let outage_length = now - cut_off_since;
        let watch_backoff = outage_length.min(MAX_WAIT);
        outage.returned_at = now;
        outage.caught_up_at = outage.caught_up_at.max(now + watch_backoff);
        if !is_cut_off {
            outage.cut_off_since = None;
        }
    }

    /// Returns the time since which the node's Service proxy has been able to catch up, or `None` if it has caught up.
    pub fn catching_up_since(&self, ping: &CheckId, now: Instant) -> Option<Instant> {
        let outage = self.0.get(ping)?;
        (now < outage.caught_up_at).then_some(outage.returned_at)
    }

    /// Whether the node has had an outage whose claims may remain.
    pub fn is_recent(&self, ping: &CheckId) -> bool {
        self.0.contains_key(ping)
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn forget(&mut self, ping: &CheckId) {
        self.0.remove(ping);
    }

    /// Forgets the outages that have no effect any more, and those of the pings that are not needed.
    pub fn expire(&mut self, is_needed: impl Fn(&CheckId) -> bool, now: Instant) {
        self.0.retain(|ping, outage| is_needed(ping) && now < outage.returned_at + CLAIM_LIFETIME);
    }
}
