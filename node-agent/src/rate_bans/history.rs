//! Logs the bans of rate limits and their ends, and remembers them for a day.
//!
//! The agent reads the kernel's table of bans once per second, so the packet path does nothing for it.

use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use sluice_address_set::AddressSet;
use sluice_address_set::history::{Ban, Changes, History};
use sluice_datapath::BannedSource;
use sluice_plan::NodePlan;
use sluice_proto::v1::EndedBan;
use tokio::sync::{Mutex, watch};
use tokio::time::{Instant, sleep};

use crate::datapath_thread::DatapathHandle;
use crate::plan::schedule;
use crate::store::{Key, Store};

/// The shortest ban lasts this long.
const READ_INTERVAL: Duration = Duration::from_secs(1);
/// A flood of bans causes one write to the disk in this time.
const SAVE_INTERVAL: Duration = Duration::from_secs(10);
/// One read logs at most this many new bans, and as many ends.
const MAX_LINES: usize = 50;
const RECORD: Key<History<BanningRule>> = Key::new("ban-history");

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct BanningRule {
    filter: String,
    rule: String,
    is_audited: bool,
}

#[derive(Clone)]
pub struct BanHistory {
    store: Arc<Store>,
    state: Arc<Mutex<State>>,
}

struct State {
    history: History<BanningRule>,
    is_saved: bool,
    next_save: Instant,
}

impl BanHistory {
    pub fn open(store: Arc<Store>) -> BanHistory {
        let history = store.get(RECORD).unwrap_or_else(|error| {
            tracing::warn!(%error, "cannot read the history of bans, so a new one begins");
            None
        });
        let state = State { history: history.unwrap_or_default(), is_saved: true, next_save: Instant::now() };
        BanHistory { store, state: Arc::new(Mutex::new(state)) }
    }

    /// Runs until the engine ends. It sleeps while no rule bans.
    pub async fn follow(
        self,
        kernel: DatapathHandle,
        mut plan: watch::Receiver<Arc<NodePlan>>,
    ) -> anyhow::Result<()> {
        loop {
            let has_banning_rules = !plan.borrow_and_update().filters.tables.bans.is_empty();
            if has_banning_rules || !self.is_settled().await {
                sleep(READ_INTERVAL).await;
                self.update(&kernel).await?;
            } else if plan.changed().await.is_err() {
                return Ok(());
            }
        }
    }

    /// Compares the kernel's bans with the known ones.
    ///
    /// # Errors
    /// The data plane's thread has exited.
    pub async fn update(&self, kernel: &DatapathHandle) -> anyhow::Result<()> {
        let mut state = self.state.lock().await;
        let should_lift = false;
        let read = kernel.call(move |datapath| datapath.with_bans(|bans| bans.select(|_| true, should_lift)));
        let running = match read.await? {
            Ok(running) => running,
            Err(error) => {
                tracing::warn!(%error, "cannot read the bans for their history");
                return Ok(());
            }
        };

        let now = schedule::now();
        let changes = state.history.update(running.into_iter().map(|source| ban(source, now)).collect(), now);
        log(&changes);
        if !changes.is_empty() {
            state.is_saved = false;
        }
        if !state.is_saved && state.next_save <= Instant::now() {
            self.save(&mut state).await;
        }
        Ok(())
    }

    /// Returns the newest ended bans that overlap these addresses.
    pub async fn ended(&self, addresses: &AddressSet, limit: usize) -> Vec<EndedBan> {
        let state = self.state.lock().await;
        let selected = state
            .history
            .ended(schedule::now())
            .filter(|ended| addresses.overlap(ended.ban.prefix).is_some());
        let message = |ended: &sluice_address_set::history::EndedBan<BanningRule>| EndedBan {
            prefix: ended.ban.prefix.to_string(),
            began: ended.ban.began,
            ended: ended.ended,
            lifted: ended.was_lifted(),
            filter: ended.ban.cause.filter.clone(),
            rule: ended.ban.cause.rule.clone(),
            audited: ended.ban.cause.is_audited,
            ..EndedBan::default()
        };
        selected.take(limit).map(message).collect()
    }

    /// Whether the history is on disk and has no running ban whose end it must still record.
    async fn is_settled(&self) -> bool {
        let state = self.state.lock().await;
        state.is_saved && !state.history.has_active()
    }

    /// Writes the history to disk. A failed write is repeated only after the next change.
    async fn save(&self, state: &mut State) {
        state.is_saved = true;
        state.next_save = Instant::now() + SAVE_INTERVAL;
        let store = self.store.clone();
        let history = state.history.clone();
        if let Ok(Err(error)) = tokio::task::spawn_blocking(move || store.put(RECORD, &history)).await {
            tracing::warn!(%error, "cannot store the history of bans, so a restart loses its latest part");
        }
    }
}

fn ban(source: BannedSource, now: i64) -> Ban<BanningRule> {
    let BannedSource { prefix, filter, rule, is_audited, left, age } = source;
    Ban {
        prefix,
        cause: BanningRule { filter, rule, is_audited },
        began: now - age.as_millis() as i64,
        expires: Some(now + left.as_millis() as i64),
    }
}

fn log(changes: &Changes<BanningRule>) {
    let mode = |rule: &BanningRule| if rule.is_audited { "Audit" } else { "Enforce" };
    for ended in changes.ended.iter().take(MAX_LINES) {
        let Ban { prefix, cause, .. } = &ended.ban;
        let end = if ended.was_lifted() { "lifted" } else { "expired" };
        tracing::info!(address = %prefix, filter = cause.filter, rule = cause.rule, mode = mode(cause), end, "ban ended");
    }
    for Ban { prefix, cause, expires, .. } in changes.begun.iter().take(MAX_LINES) {
        let until =
            expires.and_then(|unix_ms| Timestamp::from_second(unix_ms / 1000).ok()).unwrap_or_default();
        tracing::info!(address = %prefix, filter = cause.filter, rule = cause.rule, mode = mode(cause), %until, "source banned");
    }
    if changes.begun.len() > MAX_LINES || changes.ended.len() > MAX_LINES {
        tracing::info!(
            begun = changes.begun.len(),
            ended = changes.ended.len(),
            "too many bans have changed to log each"
        );
    }
}
