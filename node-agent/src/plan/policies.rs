//! Stores the policies from which the plan was compiled, and hands them to an operator that has lost its store.
//!
//! The agent never reads them. They are no part of the plan, so the plan loads without them.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;
use sluice_address_set::Manifest;
use sluice_plan::Hash;
use sluice_policy::{BLOCK_LIST, original_set_name};
use sluice_proto::v1::Belongings;
use sluice_proto::{MAX_BROUGHT_SET_BYTES, TIMETABLE, timetable_of};

use crate::plan::manifests::Manifests;
use crate::storage::keys::POLICIES;
use crate::store::Store;

/// The encoded size of a single IPv4 address. It lets the agent skip a large set without reading it.
const PREFIX_BYTES: u64 = 5;

#[derive(Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Policies {
    /// The first plan of the schedule that they belong to.
    plan: Hash,
    documents: Vec<ByteBuf>,
}

impl Policies {
    pub fn new(plan: Hash, documents: &[Bytes]) -> Policies {
        Policies {
            plan,
            documents: documents.iter().map(|document| ByteBuf::from(document.to_vec())).collect(),
        }
    }

    /// An unreadable record counts as empty, because the operator sends the policies again on each stream.
    pub fn read(store: &Store) -> Policies {
        store.get(POLICIES).ok().flatten().unwrap_or_default()
    }

    pub fn persist(&self, store: &Store) {
        if let Err(error) = store.put(POLICIES, self) {
            tracing::warn!(%error, "cannot store the policies of the plan");
        }
    }

    /// Returns the policies with as many of their sets as fit. Returns `None` if they belong to another plan.
    pub fn belongings(&self, plan: Hash, manifests: &Manifests, store: &Store) -> Option<Belongings> {
        if self.plan != plan || self.documents.is_empty() {
            return None;
        }
        let policies = self.documents.iter().map(|document| document.to_vec()).collect();
        let mut belongings = Belongings { policies, ..Belongings::default() };
        let mut room = MAX_BROUGHT_SET_BYTES;
        for (name, weight) in sets_by_precedence(manifests) {
            if weight * PREFIX_BYTES > room as u64 {
                continue;
            }
            let with_timetable = [name.clone(), timetable_of(name)];
            let parts =
                Vec::from_iter(with_timetable.iter().filter_map(|name| manifests.get_key_value(name)));
            let Some(shards) = read_shards(&parts, store) else { continue };
            let Some(rest) = room.checked_sub(shards.iter().map(Bytes::len).sum()) else { continue };
            room = rest;
            belongings.manifests.extend(parts.into_iter().map(|(name, bytes)| (name.clone(), bytes.clone())));
            belongings.shards.extend(shards.iter().map(|shard| shard.to_vec()));
        }
        Some(belongings)
    }
}

/// Returns the users' sets with their weights. Blocks come first, because they are in no repository. The smallest sets follow.
fn sets_by_precedence(manifests: &Manifests) -> Vec<(&String, u64)> {
    let mut sets = Vec::new();
    for (name, manifest) in manifests {
        let is_built_in = original_set_name(name).starts_with('_');
        if !is_built_in
            && !name.ends_with(TIMETABLE)
            && let Ok(manifest) = Manifest::decode(manifest)
        {
            sets.push((name, manifest.weight()));
        }
    }
    sets.sort_by_key(|(name, weight)| (original_set_name(name) != BLOCK_LIST, *weight));
    sets
}

/// Returns `None` if a manifest or a shard is unreadable.
fn read_shards(manifests: &[(&String, &Vec<u8>)], store: &Store) -> Option<Vec<Bytes>> {
    let mut hashes = Vec::new();
    for (_, manifest) in manifests {
        hashes.extend(Manifest::decode(manifest).ok()?.shards);
    }
    store.shards(&hashes).ok()?.into_iter().collect()
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use ipnet::IpNet;
    use sluice_address_set::AddressSet;

    use super::*;

    #[test]
    fn a_node_brings_its_blocks_first_and_only_the_policies_of_its_plan() {
        let directory = tempfile::tempdir().unwrap();
        let store = Store::open(directory.path()).unwrap();
        let mut manifests = Manifests::new();
        for (name, length) in [(BLOCK_LIST, 70_000), ("feed", 60_000), ("office", 2), ("_never-banned", 1)] {
            let address = |number: u32| IpNet::V4(Ipv4Addr::from_bits(2 * number).into());
            let (manifest, shards) = AddressSet::collect((0..length).map(address)).shards();
            store
                .put_shards(&Vec::from_iter(shards.into_iter().map(|shard| (shard.hash, shard.bytes))))
                .unwrap();
            manifests.insert(name.to_owned(), manifest.encode());
        }
        let plan = Hash::of(b"plan");
        Policies::new(plan, &[Bytes::from_static(b"policy")]).persist(&store);

        let policies = Policies::read(&store);
        let belongings = policies.belongings(plan, &manifests, &store).unwrap();
        assert_eq!(belongings.policies, [b"policy"]);
        let mut names = Vec::from_iter(belongings.manifests.into_keys());
        names.sort();
        assert_eq!(names, ["office", BLOCK_LIST]);
        assert_eq!(policies.belongings(Hash::of(b"another plan"), &manifests, &store), None);
    }
}
