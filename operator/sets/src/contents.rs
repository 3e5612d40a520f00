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
    shards: OnceLock<(Manifest, Vec<Shard>)>,
}

/// The inputs from which a set's contents are computed.
#[derive(Clone, Debug, Default)]
pub(crate) struct Parts {
    pub entries: Vec<IpNet>,
    pub lists: Vec<Arc<AddressList>>,
    pub sets: Vec<Arc<Contents>>,
    pub except: Vec<IpNet>,
    pub except_sets: Vec<Arc<Contents>>,
    /// The databases of files and ConfigMaps. A feed makes its selection when it is downloaded.
    pub databases: Vec<Arc<Database>>,
    pub selection: Selection,
}

impl Contents {
    pub fn new(addresses: AddressSet, entries: u64) -> Contents {
        Contents { addresses: Arc::new(addresses), entries, shards: OnceLock::new() }
    }

    /// Returns the contents that replace `before`. If that has shards, only the changed ones are computed again.
    pub fn after(before: &Contents, addresses: AddressSet, entries: u64) -> Contents {
        let shards_after =
            before.shards.get().map(|(_, shards)| addresses.shards_after(&before.addresses, shards));
        Contents {
            addresses: Arc::new(addresses),
            entries,
            shards: shards_after.map_or_default(OnceLock::from),
        }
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
        let Parts { entries, lists, sets, except, except_sets, databases, selection } = self;
        *entries == other.entries
            && *except == other.except
            && *selection == other.selection
            && identical(databases, &other.databases)
            && identical(lists, &other.lists)
            && identical(sets, &other.sets)
            && identical(except_sets, &other.except_sets)
    }

    /// Returns the addresses, and the number of entries before any are collapsed.
    pub fn combine(&self) -> Result<(AddressSet, u64), SelectionTooLarge> {
        let mut lists = self.lists.clone();
        if !self.databases.is_empty() {
            let unselected = AddressList { databases: self.databases.clone(), ..AddressList::default() };
            lists.push(Arc::new(unselected.select(&self.selection)?));
        }
        let counts = lists.iter().map(|list| list.entries).chain(self.sets.iter().map(|set| set.entries));
        let entries = self.entries.len() as u64 + counts.sum::<u64>();
        let included = match (&self.entries[..], &lists[..], &self.sets[..]) {
            ([], [list], []) => list.addresses.clone(),
            _ => {
                let listed = lists.iter().flat_map(|list| list.addresses.iter());
                AddressSet::collect(self.entries.iter().copied().chain(listed).chain(prefixes(&self.sets)))
            }
        };
        let except = AddressSet::collect(self.except.iter().copied().chain(prefixes(&self.except_sets)));
        let addresses = if except.is_empty() { included } else { included.without(&except) };
        Ok((addresses, entries))
    }
}

fn identical<T>(left: &[Arc<T>], right: &[Arc<T>]) -> bool {
    left.len() == right.len() && left.iter().zip(right).all(|(left, right)| Arc::ptr_eq(left, right))
}

fn prefixes(sets: &[Arc<Contents>]) -> impl Iterator<Item = IpNet> {
    sets.iter().flat_map(|set| set.addresses.iter())
}
