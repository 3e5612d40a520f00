//! The contents of a set, and what they were made from.

use std::sync::{Arc, OnceLock};

use ipnet::IpNet;
use sluice_address_set::{AddressSet, Manifest, Shard};
use sluice_plan::Hash;

use crate::{AddressList, Database, Selection, SelectionTooLarge};

/// The addresses of a set. They are computed once and then shared.
#[derive(Debug, Default)]
pub struct Contents {
    pub addresses: Arc<AddressSet>,
    /// The number of entries in all parts, before any are merged.
    pub entries: u64,
    /// The addresses that the set would have without its feeds. `None` if it has no feed, even through other sets.
    pub without_feeds: Option<AddressSet>,
    shards: OnceLock<(Manifest, Vec<Shard>)>,
}

/// The inputs from which a set's contents are computed.
#[derive(Clone, Debug, Default)]
pub(crate) struct Parts {
    pub entries: Vec<IpNet>,
    /// The lists of files and ConfigMaps.
    pub lists: Vec<Arc<AddressList>>,
    pub downloads: Vec<Arc<AddressList>>,
    /// The next expiry time in `downloads`. It changes whenever one of their entries expires.
    pub next_download_expiry: Option<i64>,
    pub sets: Vec<Arc<Contents>>,
    pub except: Vec<IpNet>,
    pub except_sets: Vec<Arc<Contents>>,
    /// The databases of files and ConfigMaps. A feed makes its selection when it is downloaded.
    pub databases: Vec<Arc<Database>>,
    pub selection: Selection,
}

/// The result of [`Parts::combine`], with the fields of [`Contents`].
pub(crate) struct Combined {
    pub addresses: AddressSet,
    pub entries: u64,
    pub without_feeds: Option<AddressSet>,
}

impl Contents {
    pub fn new(addresses: AddressSet, entries: u64) -> Contents {
        Contents { addresses: Arc::new(addresses), entries, without_feeds: None, shards: OnceLock::new() }
    }

    /// Returns the contents that replace `before`. If that has shards, only the changed ones are computed again.
    pub fn after(before: &Contents, addresses: AddressSet, entries: u64) -> Contents {
        let shards_after =
            before.shards.get().map(|(_, shards)| addresses.shards_after(&before.addresses, shards));
        Contents {
            addresses: Arc::new(addresses),
            entries,
            without_feeds: None,
            shards: shards_after.map_or_default(OnceLock::from),
        }
    }

    #[must_use]
    pub(crate) fn with_written(self, without_feeds: Option<AddressSet>) -> Contents {
        Contents { without_feeds, ..self }
    }

    /// Returns the addresses that users have written, in entries, files, ConfigMaps or as host names.
    pub fn written(&self) -> &AddressSet {
        self.without_feeds.as_ref().unwrap_or(&self.addresses)
    }

    /// Computes the shards on first use, because a million prefixes take a noticeable part of a second.
    pub fn shards(&self) -> &(Manifest, Vec<Shard>) {
        self.shards.get_or_init(|| self.addresses.shards())
    }

    /// Returns the hash that nodes report after they have read the addresses back.
    pub fn hash(&self) -> Hash {
        self.shards().0.hash()
    }
}

impl Parts {
    /// Compares lists and sets by identity, because they are rebuilt only when they change.
    pub fn is_same(&self, other: &Parts) -> bool {
        let Parts {
            entries,
            lists,
            downloads,
            next_download_expiry,
            sets,
            except,
            except_sets,
            databases,
            selection,
        } = self;
        *entries == other.entries
            && *except == other.except
            && *selection == other.selection
            && identical(databases, &other.databases)
            && *next_download_expiry == other.next_download_expiry
            && identical(lists, &other.lists)
            && identical(downloads, &other.downloads)
            && identical(sets, &other.sets)
            && identical(except_sets, &other.except_sets)
    }

    /// Computes the contents at `now`, in Unix milliseconds.
    pub fn combine(&self, now: i64) -> Result<Combined, SelectionTooLarge> {
        let mut lists = self.lists.clone();
        if !self.databases.is_empty() {
            let unselected = AddressList { databases: self.databases.clone(), ..AddressList::default() };
            lists.push(Arc::new(unselected.select(&self.selection)?));
        }
        let of_lists: u64 = lists.iter().chain(&self.downloads).map(|list| list.entries).sum();
        let of_sets: u64 = self.sets.iter().map(|set| set.entries).sum();
        let entries = self.entries.len() as u64 + of_lists + of_sets;

        let listed = lists.iter().map(|list| &list.addresses);
        let downloaded: Vec<_> = self.downloads.iter().map(|list| list.addresses_at(now)).collect();
        let included = self.sets.iter().map(|set| &*set.addresses);
        let addresses =
            self.unite(listed.clone().chain(downloaded.iter().map(AsRef::as_ref)).chain(included));

        let has_feed = !self.downloads.is_empty() || self.sets.iter().any(|set| set.without_feeds.is_some());
        let written = listed.chain(self.sets.iter().map(|set| set.written()));
        let without_feeds = if has_feed { Some(self.unite(written)) } else { None };
        Ok(Combined { addresses, entries, without_feeds })
    }

    /// Returns the entries and these addresses, without the exceptions.
    fn unite<'a>(&self, sources: impl Iterator<Item = &'a AddressSet>) -> AddressSet {
        let sources: Vec<&AddressSet> = sources.collect();
        let included = match (&self.entries[..], &sources[..]) {
            ([], [only]) => AddressSet::clone(only),
            _ => {
                self.entries.iter().copied().chain(sources.iter().flat_map(|source| source.iter())).collect()
            }
        };
        let except = AddressSet::collect(self.except.iter().copied().chain(prefixes(&self.except_sets)));
        if except.is_empty() { included } else { included.without(&except) }
    }
}

fn identical<T>(left: &[Arc<T>], right: &[Arc<T>]) -> bool {
    left.len() == right.len() && left.iter().zip(right).all(|(left, right)| Arc::ptr_eq(left, right))
}

fn prefixes(sets: &[Arc<Contents>]) -> impl Iterator<Item = IpNet> {
    sets.iter().flat_map(|set| set.addresses.iter())
}
