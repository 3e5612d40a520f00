//! Logs the changes of the block list, and remembers for a day the blocks that have ended.
//!
//! The history is stored beside the leader's raft store, and is not replicated.

mod files;

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};
use std::time::Duration;

use jiff::Timestamp;
use sluice_address_set::history::{Ban, Changes, History};
use sluice_crds::Kind;
use sluice_index::ObjectKey;
use sluice_policy::{BLOCK_LIST, SetEntry};
use sluice_proto::v1::EndedBan;
use tokio::sync::watch;

use crate::clock;
use crate::fleet_status::FleetStatus;
use crate::fleet_status::address_facts::AddressFacts;
use files::Files;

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
    /// Lock it before the history.
    files: Arc<Mutex<Files>>,
    /// It stays readable while the files are written.
    history: Arc<RwLock<History<Reason>>>,
}

impl BlockHistory {
    /// Records until the fleet status is dropped.
    pub fn record(data: &Path, fleet_status: watch::Receiver<Arc<FleetStatus>>) -> BlockHistory {
        let (files, history) = Files::open(data);
        let history = BlockHistory { files: Arc::new(files.into()), history: Arc::new(history.into()) };
        tokio::spawn(history.clone().follow(fleet_status));
        history
    }

    /// Call it when the operator stops, so that a rollback finds the whole history.
    pub fn compact(&self) {
        if let Err(error) = self.files().compact(&self.history()) {
            tracing::warn!(%error, "cannot store the history of blocks");
        }
    }

    /// Returns the ended blocks that contain the address, the newest first.
    pub fn ended(&self, address: IpAddr) -> Vec<EndedBan> {
        let history = self.history();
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
            let earlier = std::mem::replace(&mut last_compared, status.addresses.clone());
            let history = self.clone();
            _ = tokio::task::spawn_blocking(move || history.update(&earlier, &status.addresses)).await;
            tokio::time::sleep(MIN_INTERVAL).await;
        }
    }

    fn update(&self, earlier: &AddressFacts, facts: &AddressFacts) {
        let mut files = self.files();
        let mut history = self.history.write().unwrap_or_else(PoisonError::into_inner);
        let changes = compare(&mut history, earlier, facts);
        let history = RwLockWriteGuard::downgrade(history);
        if changes.is_empty() && !changes.has_new_expiries() {
            return;
        }
        log(&changes);
        if let Err(error) = files.store(&history, &changes) {
            tracing::warn!(%error, "cannot store the history of blocks");
        }
    }

    fn files(&self) -> MutexGuard<'_, Files> {
        self.files.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn history(&self) -> RwLockReadGuard<'_, History<Reason>> {
        self.history.read().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Updates a history that has the blocks of `earlier`. It reads only the parts of the block list that have changed since then.
fn compare(history: &mut History<Reason>, earlier: &AddressFacts, facts: &AddressFacts) -> Changes<Reason> {
    let names = earlier.definitions.keys().chain(facts.definitions.keys());
    // The names of the parts begin with that of the main set.
    let mut parts: BTreeSet<&str> =
        names.map(String::as_str).filter(|name| name.starts_with(BLOCK_LIST)).collect();
    // The main set can have the entries of any part. It also counts as changed in the first comparison.
    if !is_unchanged(BLOCK_LIST, earlier, facts) {
        return history.update(blocks(history, facts, &parts), facts.now);
    }
    parts.retain(|name| !is_unchanged(name, earlier, facts));
    history.replace(blocks(history, earlier, &parts), blocks(history, facts, &parts), facts.now)
}

/// Whether both have the set with the same entries and comments, and no entry has expired in between.
fn is_unchanged(name: &str, earlier: &AddressFacts, facts: &AddressFacts) -> bool {
    let Some(set) = earlier.definitions.get(name) else { return false };
    let key = ObjectKey::new(Kind::XdpAddressSet, "", name);
    let has_expired = |expiry: i64| (expiry > earlier.now) != (expiry > facts.now);
    facts.definitions.get(name) == Some(set)
        && earlier.desired.objects.get(&key) == facts.desired.objects.get(&key)
        && !set.entries.iter().filter_map(|entry| entry.expires).any(has_expired)
}

/// While the source lacks a part's comments, as after a restart with an unreadable file, its blocks keep their known reasons.
fn blocks(history: &History<Reason>, facts: &AddressFacts, parts: &BTreeSet<&str>) -> Vec<Ban<Reason>> {
    let mut blocks = Vec::new();
    for set in parts.iter().filter_map(|name| facts.definitions.get(*name)) {
        let has_comments = facts.written_entries(set).is_some();
        for (&SetEntry { prefix, expires }, comment) in facts.live_entries(set) {
            let block = |reason: &str| Ban { prefix, cause: reason.to_owned(), began: facts.now, expires };
            let count = blocks.len();
            if !has_comments {
                let known = history.active_of(prefix).filter(|known| known.expires == expires);
                blocks.extend(known.map(|known| block(&known.cause)));
            }
            if blocks.len() == count {
                blocks.push(block(comment.unwrap_or_default()));
            }
        }
    }
    blocks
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
    use std::net::Ipv4Addr;

    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};
    use sluice_policy::SetDefinition;

    use super::*;

    #[test]
    fn a_block_goes_on_while_its_file_is_unreadable() {
        let prefix = IpAddr::from(Ipv4Addr::new(192, 0, 2, 7)).into();
        let mut history = History::default();
        history.update(vec![Ban { prefix, cause: "sshd".to_owned(), began: 1, expires: Some(100) }], 1);
        let set = SetDefinition {
            entries: [SetEntry { prefix, expires: Some(100) }].into(),
            ..SetDefinition::default()
        };
        let without_source = AddressFacts {
            now: 5,
            definitions: [(BLOCK_LIST.to_owned(), set)].into(),
            ..AddressFacts::default()
        };
        assert!(compare(&mut history, &AddressFacts::default(), &without_source).is_empty());
    }

    #[test]
    fn comparing_the_changed_parts_equals_comparing_all() {
        let mut random = StdRng::seed_from_u64(1);
        let mut earlier = AddressFacts::default();
        let [mut by_parts, mut whole] = [History::default(), History::default()];
        for now in 1..500 {
            let mut facts =
                AddressFacts { now, definitions: earlier.definitions.clone(), ..AddressFacts::default() };
            facts.definitions.entry(BLOCK_LIST.to_owned()).or_default();
            let part = random.random_range(0..4);
            let name = format!("{BLOCK_LIST}-{part:02}");
            let entry = |host| SetEntry {
                prefix: IpAddr::from(Ipv4Addr::new(192, 0, part, host)).into(),
                expires: Some(now + random.random_range(1..12)),
            };
            let entries = (0..(now % 5) as u8).map(entry).collect();
            facts.definitions.insert(name.clone(), SetDefinition { entries, ..SetDefinition::default() });
            if now % 7 == 0 {
                facts.definitions.remove(&name);
            }

            let all = blocks(&whole, &facts, &facts.definitions.keys().map(String::as_str).collect());
            assert_eq!(compare(&mut by_parts, &earlier, &facts), whole.update(all, now), "at {now}");
            earlier = facts;
        }
        assert_eq!(by_parts, whole);
    }
}
