//! Connects the index to the feed poller and persists feed contents across restarts.
//!
//! It tells the poller which feeds to fetch and which addresses it may fetch them from.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use sluice_address_set::{AddressSet, Manifest, Shard, Timetable};
use sluice_feed::{CachedFeed, FeedCache, FeedState, FeedStates, Fetcher, Targets, follow, restore_cached};
use sluice_index::{Feeds, Index};
use sluice_plan::Hash;
use sluice_policy::Feed;
use sluice_proto::timetable_of;
use sluice_raft::{Bytes, Command, KEPT_SET, Leadership, ProposeError, State};
use tokio::sync::watch;

use crate::planner::missing_shards;

/// The key prefix of a feed's metadata in the raft store.
const FEED_PREFIX: &str = "feed/";
/// The maximum lag of a feed's stored fetch time, in milliseconds.
const MAX_FETCH_TIME_LAG_MS: i64 = 60 * 60 * 1000;

#[derive(Default)]
pub struct FeedManager {
    wanted: watch::Sender<BTreeSet<Feed>>,
    targets: watch::Sender<Targets>,
    /// The source has been read, so stored feeds that are not in `wanted` can be deleted.
    synced: bool,
    /// The committed downloads, by cache key.
    stored: BTreeMap<String, FeedState>,
}

impl FeedManager {
    /// Starts the poller from the committed downloads.
    pub fn open(&mut self, committed: &State) -> watch::Receiver<Arc<FeedStates>> {
        self.stored = stored_feeds(committed);
        let kept: FeedCache = self.stored.clone().into_iter().collect();
        follow(Fetcher::default(), self.wanted.subscribe(), self.targets.subscribe(), kept)
    }

    /// Tells the poller which feeds the sets use now.
    pub fn want(&mut self, index: &Index) {
        self.synced = true;
        let targets = Targets::new(&index.state().fleet, index.own_addresses());
        send_if_changed(&self.targets, targets);
        send_if_changed(&self.wanted, index.feeds());
    }

    /// Returns the feed states for the index. The stored download is used until the poller has a state for the feed.
    pub fn states(&self, index: &Index, polled: &FeedStates) -> Arc<Feeds> {
        let state = |feed: Feed| {
            let download = polled.get(&feed).or_else(|| self.stored.get(&CachedFeed::key(&feed)));
            download.map(|download| (feed, download.state.clone()))
        };
        Arc::new(index.feeds().into_iter().filter_map(state).collect())
    }

    /// Commits new and revalidated downloads, so that they survive a restart without network access. Deletes those of unused feeds.
    ///
    /// # Errors
    /// The store failed, or this replica is no longer the leader.
    pub async fn persist(&mut self, leadership: &Leadership, feeds: &FeedStates) -> Result<(), ProposeError> {
        self.store_downloads(leadership, feeds).await?;
        if self.synced {
            self.delete_unused(leadership).await?;
        }
        Ok(())
    }

    async fn store_downloads(
        &mut self,
        leadership: &Leadership,
        feeds: &FeedStates,
    ) -> Result<(), ProposeError> {
        for (key, download) in downloads(feeds) {
            let Some(list) = &download.state.good else { continue };
            let old = self.stored.get(&key);
            if old.is_some_and(|old| is_recent_enough(old, download)) {
                continue;
            }

            let committed = leadership.raft().state().borrow().clone();
            let has_same_list = old.is_some_and(|old| is_same_list(old, download));
            let manifest = match committed.blobs.get(&stored_set(&key)) {
                Some(manifest) if has_same_list => manifest.clone(),
                _ => persist_shards(leadership, list.addresses.shards(), &committed).await?,
            };
            let metadata = serde_json::to_vec(&CachedFeed::of(download, list, Hash::of(&manifest)))
                .expect("what is kept has string keys only");
            let mut blobs = BTreeMap::from([
                (stored_set(&key), manifest),
                (format!("{FEED_PREFIX}{key}"), Bytes::from(metadata)),
            ]);
            // An empty timetable is written only to replace a stored one.
            if !list.timetable.is_empty() || committed.blobs.contains_key(&stored_timetable(&key)) {
                let manifest = persist_shards(leadership, list.timetable.shards(), &committed).await?;
                blobs.insert(stored_timetable(&key), manifest);
            }
            leadership.propose(Command::PutBlobs { blobs }).await?;
            self.stored.insert(key, download.clone());
        }
        Ok(())
    }

    async fn delete_unused(&mut self, leadership: &Leadership) -> Result<(), ProposeError> {
        let wanted: BTreeSet<String> = self.wanted.borrow().iter().map(CachedFeed::key).collect();
        let gone: Vec<String> = self.stored.keys().filter(|key| !wanted.contains(*key)).cloned().collect();
        for key in gone {
            for blob in [stored_timetable(&key), stored_set(&key), format!("{FEED_PREFIX}{key}")] {
                leadership.propose(Command::RemoveBlob { key: blob }).await?;
            }
            self.stored.remove(&key);
        }
        Ok(())
    }
}

/// Returns the download to store for each list. Feeds that differ only in their guards share one.
fn downloads(feeds: &FeedStates) -> BTreeMap<String, &FeedState> {
    let mut downloads = BTreeMap::new();
    for (feed, download) in feeds {
        let chosen = downloads.entry(CachedFeed::key(feed)).or_insert(download);
        *chosen = FeedState::more_cautious(chosen, download);
    }
    downloads
}

/// Whether `old` is still good enough for a restart, so that `new` need not be committed.
fn is_recent_enough(old: &FeedState, new: &FeedState) -> bool {
    let fetched = |download: &FeedState| download.state.fetched.unwrap_or_default();
    is_same_list(old, new) && fetched(new) - fetched(old) < MAX_FETCH_TIME_LAG_MS
}

fn is_same_list(old: &FeedState, new: &FeedState) -> bool {
    matches!((&old.state.good, &new.state.good), (Some(old), Some(new)) if Arc::ptr_eq(old, new))
}

/// Commits the shards of a list's addresses or of its timetable, and returns their encoded manifest.
async fn persist_shards(
    leadership: &Leadership,
    (manifest, shards): (Manifest, Vec<Shard>),
    committed: &State,
) -> Result<Bytes, ProposeError> {
    for blobs in missing_shards(shards.iter(), committed) {
        leadership.propose(Command::PutBlobs { blobs }).await?;
    }
    Ok(Bytes::from(manifest.encode()))
}

fn send_if_changed<T: PartialEq>(sender: &watch::Sender<T>, new: T) {
    sender.send_if_modified(|current| {
        let changed = *current != new;
        *current = new;
        changed
    });
}

/// Returns the key under which the store has the manifest of a feed's addresses.
fn stored_set(key: &str) -> String {
    format!("{KEPT_SET}feed-{key}")
}

fn stored_timetable(key: &str) -> String {
    timetable_of(&stored_set(key))
}

/// Returns the contents of the committed sets, by name.
pub fn contents(committed: &State) -> BTreeMap<String, AddressSet> {
    let read = |(name, set): (&String, &sluice_raft::SetManifest)| {
        addresses(committed, &set.bytes).map(|addresses| (name.clone(), addresses))
    };
    // The keys of earlier contents differ from their set's name, and are left out.
    committed.sets.iter().filter(|(key, _)| sluice_raft::set_name(key) == *key).filter_map(read).collect()
}

pub fn stored_feeds(committed: &State) -> BTreeMap<String, FeedState> {
    let read = |(blob, bytes): (&String, &Bytes)| {
        let key = blob.strip_prefix(FEED_PREFIX)?;
        let metadata: CachedFeed = serde_json::from_slice(bytes).ok()?;
        let set = addresses(committed, committed.blobs.get(&stored_set(key))?)?;
        let timetable = if metadata.has_timetable {
            timetable(committed, committed.blobs.get(&stored_timetable(key))?)?
        } else {
            Timetable::default()
        };
        Some((key.to_owned(), restore_cached(metadata, set, timetable)))
    };
    committed.blobs.iter().filter_map(read).collect()
}

fn addresses(committed: &State, manifest: &[u8]) -> Option<AddressSet> {
    let read = Manifest::decode(manifest)
        .and_then(|manifest| AddressSet::from_shards(&manifest, |hash| committed.shard(hash)));
    read.inspect_err(|error| tracing::error!(%error, "a stored address set is corrupt")).ok()
}

fn timetable(committed: &State, manifest: &[u8]) -> Option<Timetable> {
    let read = Manifest::decode(manifest)
        .and_then(|manifest| Timetable::from_shards(&manifest.shards, |hash| committed.shard(hash)));
    read.inspect_err(|error| tracing::error!(%error, "the stored timetable of a feed is corrupt")).ok()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use sluice_policy::{ListFormat, MaxGrowth};
    use sluice_sets::{AddressList, ListState};

    use super::*;

    fn read(entries: u64, fetched: i64) -> FeedState {
        let list = AddressList { entries, ..AddressList::default() };
        let state = ListState { good: Some(Arc::new(list)), fault: None, fetched: Some(fetched) };
        FeedState { state, ..FeedState::default() }
    }

    #[test]
    fn the_download_of_the_stricter_guard_is_stored() {
        let feed = |min_entries| Feed {
            url: "https://feeds.example/drop.txt".to_owned(),
            format: ListFormat::Plain,
            countries: Vec::new(),
            asns: Vec::new(),
            lookup_only: false,
            columns: Vec::new(),
            max_invalid_lines: None,
            interval: Duration::from_secs(60),
            timeout: Duration::from_secs(1),
            max_bytes: 1,
            min_entries,
            max_shrink: 50,
            max_growth: MaxGrowth::default(),
        };
        for (lax, strict) in [(1, 1000), (1000, 1)] {
            let feeds =
                [(feed(0), read(lax, 0)), (feed(2), read(strict, 0)), (feed(3), FeedState::default())].into();
            let kept: Vec<_> = downloads(&feeds).into_values().map(FeedState::entries).collect();
            assert_eq!(kept, [Some(1000)]);
        }
        // One guard accepted a list that grew; the other still holds the earlier, shorter one.
        for (first, second) in [(read(101, 9), read(100, 5)), (read(100, 5), read(101, 9))] {
            let feeds = [(feed(0), first), (feed(2), second)].into();
            let kept: Vec<_> = downloads(&feeds).into_values().map(FeedState::entries).collect();
            assert_eq!(kept, [Some(100)]);
        }
    }

    #[test]
    fn a_download_is_stored_again_if_it_changed_or_the_fetch_time_is_stale() {
        let old = read(7, 0);
        let confirmed = |fetched| {
            let state = ListState { fetched: Some(fetched), ..old.state.clone() };
            FeedState { state, ..FeedState::default() }
        };
        assert!(is_recent_enough(&old, &confirmed(MAX_FETCH_TIME_LAG_MS - 1)));
        assert!(
            !is_recent_enough(&old, &confirmed(MAX_FETCH_TIME_LAG_MS))
                && !is_recent_enough(&old, &read(7, 1))
        );
    }
}
