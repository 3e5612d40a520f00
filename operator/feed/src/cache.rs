//! The feed state that is persisted across restarts.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use sluice_address_set::{AddressSet, Timetable};
use sluice_plan::Hash;
use sluice_policy::{Feed, ListFormat};
use sluice_sets::{AddressList, ListState};

use crate::fetch::Validators;
use crate::state::FeedState;

/// The last valid downloads from before the restart, by [`CachedFeed::key`].
#[derive(Debug, Default)]
pub struct FeedCache(BTreeMap<String, FeedState>);

/// The metadata of a download. Its addresses and its timetable are stored separately.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CachedFeed {
    pub entries: u64,
    pub normalised: u64,
    #[serde(default)]
    pub skipped: u64,
    #[serde(default)]
    pub warnings: Vec<String>,
    /// The selected countries and AS numbers that the database lacks.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub absent: Vec<String>,
    pub fetched: Option<i64>,
    pub validators: Validators,
    /// Hash of the addresses' manifest.
    pub set: String,
    /// Some addresses expire. The previous release drops this field, and leaves the timetable of an older download behind.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_timetable: bool,
}

impl CachedFeed {
    /// Returns the feed's cache key, which does not depend on its guards.
    pub fn key(feed: &Feed) -> String {
        let format = match feed.format {
            ListFormat::Plain => "plain",
            ListFormat::SpamhausJson => "spamhaus",
        };
        let countries: String = feed.countries.iter().map(|country| format!(" {country}")).collect();
        let asns: String = feed.asns.iter().map(|asn| format!(" AS{asn}")).collect();
        let lookup = if feed.lookup_only { " lookup" } else { "" };
        let columns: String = feed.columns.iter().map(|column| format!(" {column:?}")).collect();
        let description = format!("{format} {}{countries}{asns}{lookup}{columns}", feed.url);
        Hash::of(description.as_bytes()).to_hex()[..32].to_owned()
    }

    /// `set` is the hash of the addresses' manifest.
    pub fn of(feed: &FeedState, list: &AddressList, set: Hash) -> CachedFeed {
        CachedFeed {
            entries: list.entries,
            normalised: list.normalised,
            skipped: list.skipped,
            warnings: list.warnings.clone(),
            absent: list.absent.clone(),
            fetched: feed.state.fetched,
            validators: feed.validators.clone(),
            set: set.to_hex(),
            has_timetable: !list.timetable.is_empty(),
        }
    }
}

impl FeedCache {
    pub fn get(&self, feed: &Feed) -> Option<&FeedState> {
        self.0.get(&CachedFeed::key(feed))
    }
}

impl FromIterator<(String, FeedState)> for FeedCache {
    fn from_iter<I: IntoIterator<Item = (String, FeedState)>>(states: I) -> FeedCache {
        FeedCache(states.into_iter().collect())
    }
}

/// Restores a feed from its stored record and its selected addresses. A database is not stored, and returns with the next download.
pub fn restore_cached(cached: CachedFeed, addresses: AddressSet, timetable: Timetable) -> FeedState {
    let CachedFeed {
        entries,
        normalised,
        skipped,
        warnings,
        absent,
        fetched,
        validators,
        set: _,
        has_timetable: _,
    } = cached;
    let list = AddressList {
        addresses,
        timetable,
        entries,
        normalised,
        skipped,
        warnings,
        absent,
        ..AddressList::default()
    };
    FeedState {
        state: ListState { good: Some(Arc::new(list)), fault: None, fetched },
        validators,
        ..FeedState::default()
    }
}
