//! Logs the changes of the block list, and remembers for a day the blocks that have ended.
//!
//! The history is a file beside the leader's raft store. It is not replicated, because each of fail2ban's calls would rewrite it.

use std::fs::File;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use jiff::Timestamp;
use sluice_address_set::history::{Ban, Changes, History};
use sluice_atomic_file::{PRIVATE_MODE, make_private, write_durably};
use sluice_policy::BLOCK_LIST;
use sluice_proto::v1::EndedBan;
use tokio::sync::watch;

use crate::clock;
use crate::fleet_status::FleetStatus;
use crate::fleet_status::address_facts::AddressFacts;

const FILE: &str = "block-history.json";
/// The shortest time between two comparisons of the block list, which may have 100,000 entries.
const MIN_INTERVAL: Duration = Duration::from_millis(250);
/// One comparison logs at most this many new blocks, and as many ends.
const MAX_LINES: usize = 100;
/// The answer about an address names at most this many ended blocks.
const MAX_LISTED: usize = 100;

/// The reason that the user has given for a block. It is empty if there is none.
type Reason = String;

#[derive(Clone)]
pub struct BlockHistory {
    path: PathBuf,
    history: Arc<Mutex<History<Reason>>>,
}

impl BlockHistory {
    /// Records until the fleet status is dropped.
    pub fn record(data: &Path, fleet_status: watch::Receiver<Arc<FleetStatus>>) -> BlockHistory {
        let path = data.join(FILE);
        // The file is replaced only when a block begins or ends, which may take long.
        if let Ok(file) = File::open(&path)
            && let Err(error) = make_private(&file)
        {
            tracing::warn!(%error, path = %path.display(), "cannot hide the history of blocks from other users");
        }
        let history = BlockHistory { history: Arc::new(Mutex::new(read(&path))), path };
        tokio::spawn(history.clone().follow(fleet_status));
        history
    }

    /// Returns the ended blocks that contain the address, the newest first.
    pub fn ended(&self, address: IpAddr) -> Vec<EndedBan> {
        let history = self.lock();
        let selected = history.ended(clock::now()).filter(|ended| ended.ban.prefix.contains(&address));
        let messages = selected.take(MAX_LISTED).map(|ended| EndedBan {
            prefix: ended.ban.prefix.to_string(),
            began: ended.ban.began,
            ended: ended.ended,
            lifted: ended.was_lifted(),
            reason: ended.ban.cause.clone(),
            ..EndedBan::default()
        });
        messages.collect()
    }

    async fn follow(self, mut fleet_status: watch::Receiver<Arc<FleetStatus>>) {
        let mut last_compared = Arc::<AddressFacts>::default();
        while fleet_status.changed().await.is_ok() {
            let status = fleet_status.borrow_and_update().clone();
            // The facts have no time until the leader has planned, and would then look like an empty list.
            let has_planned = status.addresses.now != 0;
            if !status.is_leader || !has_planned || Arc::ptr_eq(&last_compared, &status.addresses) {
                continue;
            }
            last_compared = status.addresses.clone();
            let history = self.clone();
            _ = tokio::task::spawn_blocking(move || history.update(&status.addresses)).await;
            tokio::time::sleep(MIN_INTERVAL).await;
        }
    }

    fn update(&self, facts: &AddressFacts) {
        let current = blocks(facts);
        let mut history = self.lock();
        let changes = history.update(current, facts.now);
        if changes.is_empty() {
            return;
        }
        let encoded = serde_json::to_vec(&*history);
        drop(history);

        log(&changes);
        let written = encoded
            .map_err(std::io::Error::from)
            .and_then(|bytes| write_durably(&self.path, &bytes, PRIVATE_MODE));
        if let Err(error) = written {
            tracing::warn!(%error, path = %self.path.display(), "cannot store the history of blocks");
        }
    }

    fn lock(&self) -> MutexGuard<'_, History<Reason>> {
        self.history.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn read(path: &Path) -> History<Reason> {
    let Ok(bytes) = std::fs::read(path) else { return History::default() };
    serde_json::from_slice(&bytes).unwrap_or_else(|error| {
        tracing::warn!(%error, path = %path.display(), "cannot read the history of blocks, so a new one begins");
        History::default()
    })
}

/// Returns the entries of the block list. The names of its parts begin with that of the main set.
fn blocks(facts: &AddressFacts) -> Vec<Ban<Reason>> {
    let sets = facts.definitions.iter().filter(|(name, _)| name.starts_with(BLOCK_LIST));
    let entries = sets.flat_map(|(_, set)| facts.live_entries(set));
    let blocks = entries.map(|(entry, comment)| Ban {
        prefix: entry.prefix,
        cause: comment.unwrap_or_default().to_owned(),
        began: facts.now,
        expires: entry.expires,
    });
    blocks.collect()
}

fn log(changes: &Changes<Reason>) {
    for ended in changes.ended.iter().take(MAX_LINES) {
        let end = if ended.was_lifted() { "lifted" } else { "expired" };
        tracing::info!(address = %ended.ban.prefix, reason = ended.ban.cause, end, "block ended");
    }
    for block in changes.begun.iter().take(MAX_LINES) {
        let expiry = block.expires.and_then(|at_ms| Timestamp::from_second(at_ms / 1000).ok());
        let until = expiry.map_or_else(|| "never".to_owned(), |at| at.to_string());
        tracing::info!(address = %block.prefix, reason = block.cause, %until, "address blocked");
    }
    if changes.begun.len() > MAX_LINES || changes.ended.len() > MAX_LINES {
        tracing::info!(
            begun = changes.begun.len(),
            ended = changes.ended.len(),
            "too many blocks have changed to log each"
        );
    }
}

#[cfg(test)]
mod tests {
    use std::fs::{self, Permissions};
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[tokio::test]
    async fn an_existing_history_becomes_private_at_the_start() {
        let data = tempfile::tempdir().unwrap();
        let path = data.path().join(FILE);
        fs::write(&path, serde_json::to_vec(&History::<Reason>::default()).unwrap()).unwrap();
        fs::set_permissions(&path, Permissions::from_mode(0o644)).unwrap();
        BlockHistory::record(data.path(), watch::channel(Arc::default()).1);
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
    }
}
