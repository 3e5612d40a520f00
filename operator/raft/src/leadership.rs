//! The time in which this replica decides.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use openraft::{BasicNode, RaftMetrics, ServerState};
use tokio::time::{Instant, sleep, timeout};

use crate::{Applied, Command, ProposeError, Raft};

/// One replica has it at a time, and has seen all that was agreed before.
#[derive(Clone)]
pub struct Leadership {
    raft: Raft,
    term: u64,
    /// Milliseconds in which it had lapsed and was renewed.
    lapses: Arc<AtomicU64>,
}

impl Raft {
    /// Waits until this replica leads: a quorum has said so after it began to wait, and what earlier leaders decided is in
    /// the state.
    ///
    /// # Errors
    /// The store failed.
    pub async fn lead(&self) -> Result<Leadership, ProposeError> {
        let mut metrics = self.inner.raft.metrics();
        loop {
            // The guard must be gone before the next await: it would block the core.
            let term = metrics.wait_for(|metrics| metrics.state == ServerState::Leader).await;
            let term = term.map(|metrics| metrics.current_term).map_err(|_| ended())?;
            if self.is_confirmed(term).await {
                return Ok(Leadership { raft: self.clone(), term, lapses: Arc::default() });
            }
            if self.has_failed() {
                return Err(ended());
            }
            sleep(AGAIN).await;
        }
    }

    /// A leader that restarted, or that nobody reaches, believes in itself until a quorum is asked. What an earlier lead of this
    /// replica had begun to agree on comes before this, and so into the state that the next starts from.
    async fn is_confirmed(&self, term: u64) -> bool {
        let nothing = Command::PutBlobs { blobs: BTreeMap::new() };
        let agreed = self.write(nothing.fenced_to(term)).await;
        agreed.is_ok_and(|applied| !applied.void) && holds(&self.inner.raft.metrics().borrow(), term)
    }

    /// As far as it knows.
    fn leads_in(&self, term: u64) -> bool {
        let metrics = self.inner.raft.metrics();
        let metrics = metrics.borrow();
        metrics.current_term == term && metrics.state == ServerState::Leader
    }
}

impl Leadership {
    /// Agrees on `command` only if this replica has decided without a break.
    ///
    /// # Errors
    /// [`ProposeError::NotLeader`] if another one may have decided meanwhile.
    pub async fn propose(&self, command: Command) -> Result<Applied, ProposeError> {
        match self.raft.write(command.fenced_to(self.term)).await {
            Ok(applied) if applied.void => Err(ProposeError::NotLeader),
            Err(ProposeError::Elsewhere(_)) => Err(ProposeError::NotLeader),
            other => other,
        }
    }

    /// Waits until another replica may decide: no quorum confirmed this one for too long, or it leads no more.
    pub async fn lapsed(&self) {
        let mut metrics = self.raft.inner.raft.metrics();
        loop {
            let left = left(&metrics.borrow_and_update(), self.term);
            let Some(left) = left else { return };
            tokio::select! {
                biased;
                // A store that closed has no leader either.
                changed = metrics.changed() => if changed.is_err() { return },
                // What is known of the quorum gets older without a word.
                () = sleep(left) => return,
            }
        }
    }

    /// Waits for a quorum that confirms this replica in the same term: then nobody else has decided meanwhile, and it may go
    /// on. False once it leads no more, or when another will have been elected.
    pub async fn renewed(&self) -> bool {
        let begun = Instant::now();
        let confirmed = async {
            while !self.raft.is_confirmed(self.term).await {
                if !self.raft.leads_in(self.term) {
                    return false;
                }
                sleep(AGAIN).await;
            }
            true
        };
        let is_renewed = timeout(ELECTED, confirmed).await.unwrap_or(false);
        let lapsed = u64::try_from(begun.elapsed().as_millis()).unwrap_or(u64::MAX);
        self.lapses.fetch_add(lapsed, Ordering::Relaxed);
        is_renewed
    }

    /// The time until now in which it had lapsed.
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

/// Whether a leader of this term was confirmed by a quorum so lately that there can be no other.
fn holds(metrics: &RaftMetrics<u64, BasicNode>, term: u64) -> bool {
    metrics.current_term == term && leads(metrics)
}

/// For how long a leader of this term may go on without another word of a quorum.
fn left(metrics: &RaftMetrics<u64, BasicNode>, term: u64) -> Option<Duration> {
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

fn ended() -> ProposeError {
    ProposeError::Stopped("raft has stopped".to_owned())
}

/// Shorter than what a follower waits before it votes for another, see `config`.
const LEASE_MS: u64 = 1000;
/// So long after a lead lapsed another replica has been elected, if a quorum could.
const ELECTED: Duration = Duration::from_millis(1500);
/// A lone replica asks nobody.
const FOR_EVER: Duration = Duration::MAX;
const AGAIN: Duration = Duration::from_millis(50);
