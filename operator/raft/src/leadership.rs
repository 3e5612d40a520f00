//! Acquires and renews the leader lease.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use openraft::ServerState;
use openraft::async_runtime::WatchReceiver;
use tokio::time::{Instant, sleep, timeout};

use crate::lease::{holds, remaining};
use crate::{Applied, Command, ProposeError, Raft};

/// If a quorum exists, it has elected another leader within this time after the lease expired.
const MAX_ELECTION_TIME: Duration = Duration::from_millis(1500);
const RETRY_DELAY: Duration = Duration::from_millis(50);

/// Proof that this replica is the leader and has applied all earlier commits. At most one replica holds a valid one.
#[derive(Clone)]
pub struct Leadership {
    raft: Raft,
    term: u64,
    /// The total time in milliseconds that was spent renewing an expired lease.
    lapses: Arc<AtomicU64>,
}

impl Raft {
    /// Waits until a quorum has confirmed this replica as leader, and all commits of earlier leaders are applied.
    ///
    /// # Errors
    ///
    /// The store failed.
    pub async fn lead(&self) -> Result<Leadership, ProposeError> {
        let mut metrics = self.inner.raft.metrics();
        loop {
            let term = metrics.wait_until(|metrics| metrics.state == ServerState::Leader).await;
            let term = term.map(|metrics| metrics.current_term).map_err(|_| stopped_error())?;
            let is_confirmed = self.confirm_leadership(term).await;
            if is_confirmed {
                return Ok(Leadership { raft: self.clone(), term, lapses: Arc::default() });
            }
            if self.has_failed() {
                return Err(stopped_error());
            }
            sleep(RETRY_DELAY).await;
        }
    }

    /// Commits an empty command in `term`, and returns whether this replica then holds the lease.
    ///
    /// A restarted or partitioned leader still considers itself the leader until it asks a
    /// quorum. The commit also orders any unfinished proposals of an earlier `Leadership` before the new one starts.
    async fn confirm_leadership(&self, term: u64) -> bool {
        let empty_command = Command::PutBlobs { blobs: BTreeMap::new() };
        let committed = tokio::select! {
            biased;
            committed = self.write(empty_command.fenced_to(term)) => committed,
            // This replica may win the next election before the write fails.
            () = self.term_ended(term) => return false,
        };
        committed.is_ok_and(|applied| !applied.void)
            && holds(&self.inner.raft.metrics().borrow_watched(), term)
    }

    /// Whether this replica considers itself the leader in `term`. It does not ask a quorum.
    fn leads_in(&self, term: u64) -> bool {
        let metrics = self.inner.raft.metrics();
        let metrics = metrics.borrow_watched();
        metrics.current_term == term && metrics.state == ServerState::Leader
    }
}

impl Leadership {
    /// Commits `command` if this replica has been the leader without interruption.
    ///
    /// # Errors
    ///
    /// [`ProposeError::NotLeader`] if another replica may have been the leader in between.
    pub async fn propose(&self, command: Command) -> Result<Applied, ProposeError> {
        match self.raft.write(command.fenced_to(self.term)).await {
            Ok(applied) if applied.void => Err(ProposeError::NotLeader),
            Err(ProposeError::Elsewhere(_)) => Err(ProposeError::NotLeader),
            other => other,
        }
    }

    /// Waits until the lease expires or this replica is deposed.
    pub async fn lapsed(&self) {
        let mut metrics = self.raft.inner.raft.metrics();
        loop {
            let remaining = remaining(&metrics.borrow_and_update(), self.term);
            let Some(remaining) = remaining else { return };
            tokio::select! {
                biased;
                // The store has closed, which also ends the leadership.
                changed = metrics.changed() => if changed.is_err() { return },
                // The lease also expires while no metrics arrive.
                () = sleep(remaining) => return,
            }
        }
    }

    /// Waits for a quorum to confirm this replica in the same term, which proves that no other replica has led in between.
    /// Returns false if it is deposed, or after enough time for another election.
    pub async fn renewed(&self) -> bool {
        let begun = Instant::now();
        let confirmed = async {
            while !self.raft.confirm_leadership(self.term).await {
                if !self.raft.leads_in(self.term) {
                    return false;
                }
                sleep(RETRY_DELAY).await;
            }
            true
        };
        let is_renewed = timeout(MAX_ELECTION_TIME, confirmed).await.unwrap_or(false);
        let lapsed_ms = u64::try_from(begun.elapsed().as_millis()).unwrap_or(u64::MAX);
        self.lapses.fetch_add(lapsed_ms, Ordering::Relaxed);
        is_renewed
    }

    /// Returns the total time during which the lease was expired.
    pub fn lapses(&self) -> Duration {
        Duration::from_millis(self.lapses.load(Ordering::Relaxed))
    }

    pub fn term(&self) -> u64 {
        self.term
    }

    pub fn raft(&self) -> &Raft {
        &self.raft
    }
}

fn stopped_error() -> ProposeError {
    ProposeError::Stopped("raft has stopped".to_owned())
}
