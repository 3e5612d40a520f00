//! Saves each committed state, and delays its publication until then.

use std::sync::Arc;
use std::time::Duration;

use sluice_raft::{Backup, BeforePublish, Raft, State};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use crate::lease::Superseded;
use crate::secrets::Secrets;

/// The longest delay of a commit. Later commits do not wait until the checkpoint has caught up, so floods are stopped and backends
/// move while the API server is down.
const COMMIT_DELAY: Duration = Duration::from_secs(2);
const RETRY_INTERVAL: Duration = Duration::from_secs(2);
/// The interval at which an unchanged checkpoint is verified, and at which an operator with a volume saves changes.
const SLOW_INTERVAL: Duration = Duration::from_secs(30);
/// etcd keeps five to ten minutes of old versions, within a default quota of 2 GiB. This rate needs at most 300 MiB of it.
const BYTES_PER_SECOND: f64 = 512.0 * 1024.0;
/// The time for which an unused rate accumulates.
const BURST: Duration = Duration::from_secs(120);
/// The share of the size limit from which the status advises a volume.
const WARNING_PERCENT: usize = 50;
/// A checkpoint of this size is not saved.
const LIMIT_PERCENT: usize = 100;

/// The reason why a new pod might not be able to continue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Risk {
    /// The size as a percentage of the limit.
    Large(usize),
    Unsaved(String),
}

pub struct Writer {
    pub secrets: Secrets,
    has_volume: bool,
    /// Whether `secrets` knows what the API server holds.
    knows_secrets: bool,
    /// The latest commit, or `None` before this process has made one.
    committed: watch::Sender<Option<Arc<State>>>,
    /// The latest saved state, or `None` while commits do not wait.
    saved: watch::Sender<Option<Arc<State>>>,
    pub risk: watch::Sender<Option<Risk>>,
}

impl Writer {
    pub fn new(secrets: Secrets, has_volume: bool) -> Writer {
        // With a volume, commits never wait for the checkpoint.
        let saved = if has_volume { None } else { Some(Arc::default()) };
        Writer {
            secrets,
            has_volume,
            knows_secrets: false,
            committed: watch::Sender::default(),
            saved: watch::Sender::new(saved),
            risk: watch::Sender::default(),
        }
    }

    /// Returns the hook that hands each commit to [`Writer::run`], and waits until it is saved.
    pub fn before_publish(&self) -> BeforePublish {
        let committed = self.committed.clone();
        let saved = self.saved.clone();
        Box::new(move |state| {
            committed.send_replace(Some(state.clone()));
            let mut progress = saved.subscribe();
            let saved = saved.clone();
            Box::pin(async move {
                let may_publish = |last_saved: &Option<_>| match last_saved {
                    Some(last_saved) => Arc::ptr_eq(last_saved, &state),
                    // Commits do not wait for the checkpoint.
                    None => true,
                };
                let _ = timeout(COMMIT_DELAY, progress.wait_for(may_publish)).await;
                // After a timeout, later commits do not wait until the checkpoint has caught up.
                saved.send_if_modified(|last_saved| {
                    if may_publish(last_saved) {
                        return false;
                    }
                    *last_saved = None;
                    true
                });
            })
        })
    }

    /// Runs until the API server has the checkpoint of a successor.
    pub async fn run(&mut self, raft: &Raft) -> Superseded {
        let mut committed = self.committed.subscribe();
        // The rate limit: each write moves this time forward by its cost, and the next write waits until the time has passed.
        let mut budget_until = Instant::now() - BURST;
        loop {
            let state =
                committed.borrow_and_update().clone().unwrap_or_else(|| raft.state().borrow().clone());
            let result = self.save(raft, state.clone()).await;

            let sent_bytes = std::mem::take(&mut self.secrets.sent_bytes);
            let cost = Duration::from_secs_f64(sent_bytes as f64 / BYTES_PER_SECOND);
            budget_until = budget_until.max(Instant::now() - BURST) + cost;

            let is_saved = matches!(result, Ok(..LIMIT_PERCENT));
            let (risk, pause) = match result {
                Err(error) if error.is::<Superseded>() => return Superseded,
                Err(error) => (Some(Risk::Unsaved(format!("{error:#}"))), RETRY_INTERVAL),
                Ok(percent @ LIMIT_PERCENT..) => (Some(Risk::Large(percent)), SLOW_INTERVAL),
                Ok(percent @ WARNING_PERCENT..) => (Some(Risk::Large(percent)), Duration::ZERO),
                Ok(_) => (None, Duration::ZERO),
            };
            if let Some(Risk::Unsaved(error)) = &risk {
                tracing::warn!(error, "cannot save the checkpoint");
            }
            if !self.has_volume {
                self.saved.send_replace(if is_saved { Some(state) } else { None });
                self.risk.send_if_modified(|published| {
                    let has_changed = *published != risk;
                    *published = risk;
                    has_changed
                });
            }

            sleep(if self.has_volume { SLOW_INTERVAL } else { pause }).await;
            sleep_until(budget_until).await;
            // Wait for the next commit. Save earlier once the Secrets' contents are unknown, after a failed write or another program's change.
            while self.knows_secrets && timeout(SLOW_INTERVAL, committed.changed()).await.is_err() {
                self.knows_secrets = self.secrets.are_unchanged().await;
            }
        }
    }

    /// Saves the latest commit before the operator exits.
    pub async fn flush(&mut self, raft: &Raft) -> anyhow::Result<()> {
        let state = self.committed.borrow().clone().unwrap_or_else(|| raft.state().borrow().clone());
        self.knows_secrets &= self.secrets.are_unchanged().await;
        self.save(raft, state).await.map(drop)
    }

    /// Saves the state, and returns its size as a percentage of the limit.
    ///
    /// A failed or cancelled write may have taken effect, so the next call reads the Secrets again.
    async fn save(&mut self, raft: &Raft, state: Arc<State>) -> anyhow::Result<usize> {
        let backup = Backup { cluster_id: raft.identity().cluster_id.clone(), state };
        let knew_secrets = self.knows_secrets;
        self.knows_secrets = false;
        if !knew_secrets && let Some(Ok(stored)) = self.secrets.load().await? {
            anyhow::ensure!(!stored.supersedes(&backup), Superseded);
        }
        let percent = self.secrets.save(backup).await?;
        self.knows_secrets = true;
        Ok(percent)
    }
}
