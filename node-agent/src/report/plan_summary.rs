//! Describes the plan that the node enforces, for an operator that did not issue it.

use ipnet::IpNet;
use sluice_address_set::{AddressSet, Manifest};
use sluice_plan::{Hash, NodePlan, encode};
use sluice_policy::{BLOCK_LIST, original_set_name};
use sluice_proto::v1::{BlockList, PlanSummary};

use crate::plan::manifests::Manifests;
use crate::plan::schedule::now;
use crate::plan::timetables;
use crate::store::Store;

/// Every `Hello` carries the summary, so a longer block list is represented by its hash alone.
const MAX_LISTED_BLOCKS: u32 = 4096;

pub fn of(plan: &NodePlan, manifests: &Manifests, store: &Store) -> PlanSummary {
    // Beside the fleet's list, the node may keep blocks from a lost store.
    let lists = Vec::from_iter(manifests.keys().filter(|name| original_set_name(name) == BLOCK_LIST));
    let mut blocks = BlockList::default();
    if let [list] = lists[..] {
        blocks.hash = Hash::of(&manifests[list]).0.to_vec();
    }
    if !lists.is_empty() {
        let listed: Option<Vec<AddressSet>> =
            lists.iter().map(|list| active_blocks(list, manifests, store)).collect();
        blocks.prefixes =
            listed.map(|sets| encode(&Vec::<IpNet>::from_iter(sets.iter().flat_map(AddressSet::iter))));
    }
    PlanSummary { blocks: Some(blocks), ..PlanSummary::of(plan) }
}

/// Returns `None` if the list is too long or unreadable.
fn active_blocks(list: &str, manifests: &Manifests, store: &Store) -> Option<AddressSet> {
    let manifest = Manifest::decode(manifests.get(list)?).ok()?;
    if manifest.v4.saturating_add(manifest.v6) > MAX_LISTED_BLOCKS {
        return None;
    }
    let read_shard = |hash| store.shards(&[hash]).ok()?.pop()?;
    let all = AddressSet::from_shards(&manifest, read_shard).ok()?;
    Some(all.without(&timetables::expired(store, manifests, list, now())))
}
