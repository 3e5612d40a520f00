//! What is agreed on of the index.

use std::collections::BTreeMap;
use std::net::IpAddr;

use serde::{Deserialize, Serialize};
use sluice_plan::{Fleet, Hash};

use crate::desired::ObjectKey;
use crate::entry::{IndexEntry, uid_by_name};
use crate::node::Node;

/// Deleted objects that are remembered.
const DELETED: usize = 1_000;

/// What a restarted operator needs to serve the last good version before its source has spoken.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct IndexState {
    #[serde(with = "listed", rename = "held")]
    pub entries: BTreeMap<ObjectKey, IndexEntry>,
    pub nodes: BTreeMap<String, Node>,
    /// Over the cluster's nodes and their labels.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) labels: Option<Hash>,
    pub fleet: Fleet,
    /// Addresses of Services, as far as an address pool has them.
    #[serde(default)]
    pub services: BTreeMap<IpAddr, String>,
    /// And of pods.
    #[serde(default)]
    pub pods: BTreeMap<IpAddr, String>,
    /// A source that lost more than half of its objects at once; they stay in force until it is confirmed.
    pub mass_deletion: Option<usize>,
    /// The last generations of objects that left a directory, the oldest first. One that is written again has the same uid, and
    /// counts on from there: a node that still enforces the old one must not pass for one that has the new.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    deleted: Vec<(ObjectKey, i64)>,
}

impl IndexState {
    /// Lets go of all other objects.
    pub(crate) fn retain(&mut self, mut stays: impl FnMut(&ObjectKey, &mut IndexEntry) -> bool) {
        let gone = self.entries.extract_if(.., |key, entry| !stays(key, entry));
        let counted = gone.filter(|(key, entry)| entry.uid == uid_by_name(key));
        self.deleted.extend(counted.map(|(key, entry)| (key, entry.generation)));
        self.deleted.drain(..self.deleted.len().saturating_sub(DELETED));
    }

    /// The generation that an object had when it was deleted, or 0.
    pub(crate) fn take_deleted(&mut self, key: &ObjectKey) -> i64 {
        let found = self.deleted.iter().position(|(deleted, _)| deleted == key);
        found.map_or(0, |at| self.deleted.remove(at).1)
    }
}

/// JSON has no keys but strings, so the map of objects is stored as a list.
mod listed {
    use std::collections::BTreeMap;

    use serde::{Deserialize, Deserializer, Serializer};

    use crate::desired::ObjectKey;
    use crate::entry::IndexEntry;

    pub fn serialize<S: Serializer>(
        entry: &BTreeMap<ObjectKey, IndexEntry>,
        to: S,
    ) -> Result<S::Ok, S::Error> {
        to.collect_seq(entry)
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(
        from: D,
    ) -> Result<BTreeMap<ObjectKey, IndexEntry>, D::Error> {
        Ok(Vec::deserialize(from)?.into_iter().collect())
    }
}
