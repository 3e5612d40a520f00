//! The part of the index that is committed to the raft store.
//!
//! Its field names, and those of every type that it contains, are a stored format. A renamed field keeps its stored name with
//! `#[serde(rename)]`.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use serde::{Deserialize, Deserializer, Serialize};
use sluice_plan::{Fleet, Hash};
use sluice_policy::{AddressPool, Filter};

use crate::desired::ObjectKey;
use crate::encoder::Encoder;
use crate::entry::{IndexEntry, uid_by_name};
use crate::hosts::HostState;
use crate::node::Node;
use crate::service::ServiceFacts;

/// The maximum number of deleted objects whose generation is remembered.
const MAX_REMEMBERED_DELETIONS: usize = 1_000;

/// The state with which a restarted operator serves the last valid versions before it has read its source.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct IndexState {
    /// [`Encoder`] writes them.
    #[serde(rename = "held", deserialize_with = "from_pairs", skip_serializing)]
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
    /// The objects in an unconfirmed mass deletion. They stay active until a user confirms it.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub held_deletions: BTreeSet<ObjectKey>,
    /// The last generations of objects that were deleted from a directory, oldest first. A recreated object has the same uid and
    /// continues from that generation, so a node that still enforces the old object does not count as programmed.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    deleted: Vec<(ObjectKey, i64)>,
}

impl IndexState {
    /// Returns the stored form, which is JSON.
    pub fn encode(&self) -> Vec<u8> {
        Encoder::default().encode(self)
    }

    /// Whether the only changes since `earlier` are valid edits of sets, and of filters without a staged rollout.
    ///
    /// An operator that starts from `earlier` reaches the same plans by reading the source.
    pub fn only_edits(&self, earlier: &IndexState) -> bool {
        let mut reverted = self.clone();
        for (key, entry) in &mut reverted.entries {
            if let Some(earlier) = earlier.entries.get(key) {
                entry.revert_edit(earlier);
            }
        }
        reverted == *earlier
    }

    /// Returns the number of objects in an unconfirmed mass deletion, if there is one.
    pub fn mass_deletion(&self) -> Option<usize> {
        if self.held_deletions.is_empty() { None } else { Some(self.held_deletions.len()) }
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

/// The entries are stored as a list of pairs, because JSON has only strings as keys.
fn from_pairs<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<BTreeMap<ObjectKey, IndexEntry>, D::Error> {
    let pairs = Vec::<(ObjectKey, IndexEntry)>::deserialize(deserializer)?;
    Ok(pairs.into_iter().collect())
}
