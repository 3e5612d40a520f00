//! The part of the index that is committed to the raft store.
//!
//! Its field names, and those of every type that it contains, are a stored format.

mod decode;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use sluice_plan::{Fleet, Hash};
use sluice_policy::{AddressPool, Filter};

use crate::desired::ObjectKey;
use crate::entry::{IndexEntry, uid_by_name};
use crate::hosts::HostState;
use crate::node::Node;
use crate::service::ServiceFacts;

const STRING_KEYS: &str = "the index has string keys only";

/// The maximum number of deleted objects whose generation is remembered.
const MAX_REMEMBERED_DELETIONS: usize = 1_000;

/// The state with which a restarted operator serves the last valid versions before it has read its source.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, remote = "Self")]
pub struct IndexState {
    /// Stored as a list of pairs under `held` and `newer`.
    #[serde(skip)]
    pub entries: BTreeMap<ObjectKey, IndexEntry>,
    pub nodes: BTreeMap<String, Node>,
    /// The hash of the cluster's node names and labels.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) labels: Option<Hash>,
    pub fleet: Fleet,
    /// The addresses of host names, by name.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub hosts: BTreeMap<String, HostState>,
    /// The XdpAddressPools with the namespaces that they select, and their retired addresses.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) pools: Vec<AddressPool>,
    /// The Service addresses that lie within an address pool, and their owners.
    pub services: sluice_admit::Taken,
    /// The pod addresses that lie within an address pool, and their owners.
    pub pods: BTreeMap<IpAddr, String>,
    /// By `NAMESPACE/NAME`, the facts of each Service that has other than the default ones.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) service_facts: BTreeMap<String, ServiceFacts>,
    /// The earlier versions of filters that some nodes keep because they cannot load the newest.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) kept_filters: Vec<Filter>,
    /// By uid, the only nodes that have the previous version of a staged filter. They got it from a lost store.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) inherited_filters: BTreeMap<String, BTreeSet<String>>,
    /// The sets that have never loaded, and that the plans contain as empty sets.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub unloaded_sets: BTreeSet<String>,
    /// The number of objects in an unconfirmed mass deletion. They stay active until a user confirms it.
    pub mass_deletion: Option<usize>,
    /// The objects in that mass deletion. Release 0.4.0 and earlier store only their number, and hold every absent object.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub held_deletions: BTreeSet<ObjectKey>,
    /// The last generations of objects that were deleted from a directory, oldest first. A recreated object has the same uid and
    /// continues from that generation, so a node that still enforces the old object does not count as programmed.
    #[serde(skip)]
    deleted: Vec<(ObjectKey, i64)>,
    #[serde(skip)]
    foreign: Foreign,
}

/// Stored data that this release cannot read. It is written back unchanged, for the release that can.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Foreign {
    /// Entries and deletion records of unknown kinds.
    entries: Vec<Value>,
    deleted: Vec<Value>,
    /// Unknown or unreadable top-level fields.
    fields: Map<String, Value>,
}

impl IndexState {
    /// Returns the JSON that [`IndexState::decode`] reads.
    pub fn encode(&self) -> Vec<u8> {
        let entries = |of_first_release: bool| {
            let entries = self
                .entries
                .iter()
                .filter(move |(key, _)| key.kind.is_in_first_release() == of_first_release);
            entries.map(|(key, entry)| match &entry.unreadable {
                Some(stored) => Item::Unreadable(key, stored),
                None => Item::Known(key, entry),
            })
        };
        let deleted = self.deleted.iter().map(|(key, generation)| Item::Known(key, generation));
        let of_first_release = entries(true);
        let of_later_releases = entries(false);
        let stored = Stored {
            held: of_first_release.chain(self.foreign.entries.iter().map(Item::Foreign)).collect(),
            newer: of_later_releases.collect(),
            deleted: deleted.chain(self.foreign.deleted.iter().map(Item::Foreign)).collect(),
            rest: self,
        };
        if self.foreign.fields.is_empty() {
            return serde_json::to_vec(&stored).expect(STRING_KEYS);
        }
        let mut stored = serde_json::to_value(&stored).expect(STRING_KEYS);
        let empty = serde_json::to_value(PlainFields::default()).expect(STRING_KEYS);
        for (name, value) in &self.foreign.fields {
            // An unreadable field stays until the source has supplied a new value for it.
            if stored.get(name) == empty.get(name) {
                stored[name] = value.clone();
            }
        }
        stored.to_string().into_bytes()
    }

    /// Removes the entries for which `stays` returns false, and remembers their generations in directory mode.
    pub(crate) fn retain(&mut self, mut stays: impl FnMut(&ObjectKey, &mut IndexEntry) -> bool) {
        let removed = self.entries.extract_if(.., |key, entry| !stays(key, entry));
        let from_directory = removed.filter(|(key, entry)| entry.uid == uid_by_name(key));
        self.deleted.extend(from_directory.map(|(key, entry)| (key, entry.generation)));
        self.deleted.drain(..self.deleted.len().saturating_sub(MAX_REMEMBERED_DELETIONS));
    }

    /// Removes and returns the generation that an object had when it was deleted, or 0.
    pub(crate) fn take_deleted(&mut self, key: &ObjectKey) -> i64 {
        let Some(position) = self.deleted.iter().position(|(deleted, _)| deleted == key) else { return 0 };
        let (_, generation) = self.deleted.remove(position);
        generation
    }
}

/// The stored form. It is serialized directly, because the index is written with every plan.
#[derive(Serialize)]
struct Stored<'a> {
    held: Vec<Item<'a, IndexEntry>>,
    /// Release 0.2.0 ignores this field, but would discard the whole index for an unknown kind in `held`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    newer: Vec<Item<'a, IndexEntry>>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    deleted: Vec<Item<'a, i64>>,
    #[serde(flatten, serialize_with = "IndexState::serialize")]
    rest: &'a IndexState,
}

#[derive(Serialize)]
#[serde(untagged)]
enum Item<'a, T> {
    Known(&'a ObjectKey, &'a T),
    Unreadable(&'a ObjectKey, &'a Value),
    Foreign(&'a Value),
}

/// The fields that serde handles by itself. `IndexState` implements no serde trait, because that would skip the entries.
#[derive(Default, Serialize, Deserialize)]
struct PlainFields(#[serde(with = "IndexState")] IndexState);
