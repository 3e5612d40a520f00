//! Reads the state of the leader lease from openraft's metrics.

use std::time::Duration;

use openraft::{BasicNode, RaftMetrics, ServerState};

/// Whether this replica holds a valid lease in `term`.
pub fn holds(metrics: &RaftMetrics<u64, BasicNode>, term: u64) -> bool {
    metrics.current_term == term && leads(metrics)
}

/// Returns the time that remains of the lease in `term`.
pub fn left(metrics: &RaftMetrics<u64, BasicNode>, term: u64) -> Option<Duration> {
    if !holds(metrics, term) {
        return None;
    }
    let lone = metrics.membership_config.membership().voter_ids().count() == 1;
    let old = metrics.millis_since_quorum_ack.filter(|_| !lone);
    Some(old.map_or(FOR_EVER, |old| Duration::from_millis(LEASE_MS.saturating_sub(old))))
}

pub fn leads(metrics: &RaftMetrics<u64, BasicNode>) -> bool {
    let lone = metrics.membership_config.membership().voter_ids().count() == 1;
    metrics.state == ServerState::Leader
        && (lone || metrics.millis_since_quorum_ack.is_some_and(|ms| ms < LEASE_MS))
}

/// The lease duration. It is shorter than the time that a follower waits before it votes for another leader; see `config`.
const LEASE_MS: u64 = 1000;
/// The lease of a single voter never expires.
const FOR_EVER: Duration = Duration::MAX;
