//! Between the index and the feeds: what is to be fetched, from where it may be, and what of it outlives a restart.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use sluice_address_set::{AddressSet, Manifest};
use sluice_feed::{Fetcher, Kept, KeptFeed, Known, KnownFeeds, Targets, follow, read_kept};
use sluice_index::{Feeds, Index};
use sluice_plan::Hash;
use sluice_policy::Feed;
use sluice_raft::{Bytes, Command, KEPT_SET, Lead, ProposeError, State};
use sluice_sets::{AddressList, Contents};
use tokio::sync::watch;

use crate::planner::missing_shards;

/// Before what is kept of a feed beside its addresses.
const FEED: &str = "feed/";
/// A restart knows to within so many milliseconds when a feed was fetched last.
const FETCHED: i64 = 60 * 60 * 1000;

#[derive(Default)]
pub struct FeedDesk {
    wanted: watch::Sender<BTreeSet<Feed>>,
    targets: watch::Sender<Targets>,
    /// The source has spoken: what is not wanted is wanted no more.
    asked: bool,
    /// Readings that are kept, by the keys of their feeds.
    kept: BTreeMap<String, Known>,
}

impl FeedDesk {
    /// Begins to follow feeds, with what was kept of them.
    pub fn open(&mut self, agreed: &State) -> watch::Receiver<Arc<KnownFeeds>> {
        self.kept = kept(agreed);
        let kept: Kept = self.kept.clone().into_iter().collect();
        follow(Fetcher::default(), self.wanted.subscribe(), self.targets.subscribe(), kept)
    }

    /// Follows what the sets draw from now.
    pub fn want(&mut self, index: &Index) {
        self.asked = true;
        let targets =
            Targets { allowed: index.state().fleet.feed_targets.clone(), own: index.own_addresses() };
        set(&self.targets, targets);
        set(&self.wanted, index.feeds());
    }

    /// What the index takes of it: what was kept of a feed stands in until it is followed.
    pub fn states(&self, index: &Index, known: &KnownFeeds) -> Arc<Feeds> {
        let state = |feed: Feed| {
            let found = known.get(&feed).or_else(|| self.kept.get(&KeptFeed::key(&feed)));
            found.map(|found| (feed, found.state.clone()))
        };
        Arc::new(index.feeds().into_iter().filter_map(state).collect())
    }

    /// Agrees on readings that are new or confirmed, so that a restart without the network has them; forgets those of feeds
    /// that nobody draws from.
    ///
    /// # Errors
    /// The store failed, or another replica may decide.
    pub async fn keep(&mut self, lead: &Lead, feeds: &KnownFeeds) -> Result<(), ProposeError> {
        for (key, known) in readings(feeds) {
            let Some(list) = &known.state.good else { continue };
            let old = self.kept.get(&key);
            if old.is_some_and(|old| says_enough(old, known)) {
                continue;
            }
            let agreed = lead.raft().state().borrow().clone();
            let is_kept = old.is_some_and(|old| is_one_list(old, known));
            let manifest = match agreed.blobs.get(&kept_set(&key)).filter(|_| is_kept) {
                Some(manifest) => manifest.clone(),
                None => keep_addresses(lead, list, &agreed).await?,
            };
            let kept = serde_json::to_vec(&KeptFeed::of(known, list, Hash::of(&manifest)))
                .expect("what is kept has string keys only");
            let blobs = [(kept_set(&key), manifest), (format!("{FEED}{key}"), Bytes::from(kept))];
            lead.propose(Command::PutBlobs { blobs: blobs.into() }).await?;
            self.kept.insert(key, known.clone());
        }
        if !self.asked {
            return Ok(());
        }
        let wanted: BTreeSet<String> = self.wanted.borrow().iter().map(KeptFeed::key).collect();
        let gone: Vec<String> = self.kept.keys().filter(|key| !wanted.contains(*key)).cloned().collect();
        for key in gone {
            for blob in [kept_set(&key), format!("{FEED}{key}")] {
                lead.propose(Command::RemoveBlob { key: blob }).await?;
            }
            self.kept.remove(&key);
        }
        Ok(())
    }
}

/// Returns the reading to store for each list. Feeds that differ only in their guards share one.
fn readings(feeds: &KnownFeeds) -> BTreeMap<String, &Known> {
    let mut readings = BTreeMap::new();
    for (feed, known) in feeds {
        let chosen = readings.entry(KeptFeed::key(feed)).or_insert(known);
        *chosen = Known::more_cautious(chosen, known);
    }
    readings
}

/// Whether a restart may have the older of two readings.
fn says_enough(old: &Known, new: &Known) -> bool {
    let fetched = |known: &Known| known.state.fetched.unwrap_or_default();
    is_one_list(old, new) && fetched(new) - fetched(old) < FETCHED
}

/// Whether the newer reading found the list as it was.
fn is_one_list(old: &Known, new: &Known) -> bool {
    matches!((&old.state.good, &new.state.good), (Some(old), Some(new)) if Arc::ptr_eq(old, new))
}

/// The manifest of a list's addresses, whose shards are agreed on then.
async fn keep_addresses(lead: &Lead, list: &AddressList, agreed: &State) -> Result<Bytes, ProposeError> {
    let contents = Contents::new(list.addresses.clone(), list.entries);
    for blobs in missing_shards(std::iter::once(&contents), agreed) {
        lead.propose(Command::PutBlobs { blobs }).await?;
    }
    Ok(Bytes::from(contents.shards().0.encode()))
}

fn set<T: PartialEq>(sender: &watch::Sender<T>, new: T) {
    sender.send_if_modified(|current| {
        let changed = *current != new;
        *current = new;
        changed
    });
}

fn kept_set(key: &str) -> String {
    format!("{KEPT_SET}feed-{key}")
}

/// The contents of the sets that are agreed on, by name.
pub fn contents(agreed: &State) -> BTreeMap<String, AddressSet> {
    let read = |(name, set): (&String, &sluice_raft::SetManifest)| {
        addresses(agreed, &set.bytes).map(|addresses| (name.clone(), addresses))
    };
    agreed.sets.iter().filter_map(read).collect()
}

fn kept(agreed: &State) -> BTreeMap<String, Known> {
    let of = |(blob, bytes): (&String, &Bytes)| {
        let key = blob.strip_prefix(FEED)?;
        let kept: KeptFeed = serde_json::from_slice(bytes).ok()?;
        let set = addresses(agreed, agreed.blobs.get(&kept_set(key))?)?;
        Some((key.to_owned(), read_kept(kept, set)))
    };
    agreed.blobs.iter().filter_map(of).collect()
}

fn addresses(agreed: &State, manifest: &[u8]) -> Option<AddressSet> {
    let read = Manifest::decode(manifest)
        .and_then(|manifest| AddressSet::from_shards(&manifest, |hash| agreed.shard(hash)));
    read.inspect_err(|error| tracing::error!(%error, "a stored set of addresses is damaged")).ok()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use sluice_policy::{ListFormat, MaxGrowth};
    use sluice_sets::ListState;

    use super::*;

    fn read(entries: u64, fetched: i64) -> Known {
        let list = AddressList { entries, ..AddressList::default() };
        let state = ListState { good: Some(Arc::new(list)), fault: None, fetched: Some(fetched) };
        Known { state, ..Known::default() }
    }

    #[test]
    fn the_reading_of_the_stricter_guard_is_stored() {
        let feed = |min_entries| Feed {
            url: "https://feeds.example/drop.txt".to_owned(),
            format: ListFormat::Plain,
            interval: Duration::from_secs(60),
            timeout: Duration::from_secs(1),
            max_bytes: 1,
            min_entries,
            max_shrink: 50,
            max_growth: MaxGrowth::default(),
        };
        for (lax, strict) in [(1, 1000), (1000, 1)] {
            let feeds =
                [(feed(0), read(lax, 0)), (feed(2), read(strict, 0)), (feed(3), Known::default())].into();
            let kept: Vec<_> = readings(&feeds).into_values().map(Known::entries).collect();
            assert_eq!(kept, [Some(1000)]);
        }
        // One guard accepted a list that grew; the other still holds the earlier, shorter one.
        for (first, second) in [(read(101, 9), read(100, 5)), (read(100, 5), read(101, 9))] {
            let feeds = [(feed(0), first), (feed(2), second)].into();
            let kept: Vec<_> = readings(&feeds).into_values().map(Known::entries).collect();
            assert_eq!(kept, [Some(100)]);
        }
    }

    #[test]
    fn a_reading_is_kept_again_when_it_changed_or_was_confirmed_long_after() {
        let old = read(7, 0);
        let confirmed = |fetched| {
            let state = ListState { fetched: Some(fetched), ..old.state.clone() };
            Known { state, ..Known::default() }
        };
        assert!(says_enough(&old, &confirmed(FETCHED - 1)));
        assert!(!says_enough(&old, &confirmed(FETCHED)) && !says_enough(&old, &read(7, 1)));
    }
}
