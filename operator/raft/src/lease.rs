//! Reads the state of the leader lease from openraft's metrics.

use std::time::Duration;

use openraft::{Instant, ServerState};

use crate::config::Metrics;

/// The lease duration. It is shorter than the time that a follower waits before it votes for another leader; see `config`.
const LEASE_DURATION: Duration = Duration::from_secs(1);

/// Whether this replica holds a valid lease in `term`.
pub fn holds(metrics: &Metrics, term: u64) -> bool {
    remaining(metrics, term).is_some()
}

/// Whether this replica holds a valid lease in its current term.
pub fn leads(metrics: &Metrics) -> bool {
    holds(metrics, metrics.current_term)
}

/// Returns the time that remains of the lease in `term`, or `None` if this replica has no valid lease.
pub fn remaining(metrics: &Metrics, term: u64) -> Option<Duration> {
    if metrics.state != ServerState::Leader || metrics.current_term != term {
        return None;
    }
    // The lease of a single voter never expires.
    if metrics.membership_config.membership().voter_ids().count() == 1 {
        return Some(Duration::MAX);
    }
    let since_quorum = metrics.last_quorum_acked?.elapsed();
    LEASE_DURATION.checked_sub(since_quorum).filter(|remaining| !remaining.is_zero())
}
