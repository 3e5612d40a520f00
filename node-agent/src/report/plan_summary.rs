//! Describes the plan that the node enforces, for an operator that did not issue it.

use ipnet::IpNet;
use sluice_address_set::{AddressSet, Manifest};
use sluice_plan::{Hash, NodePlan, encode};
use sluice_policy::BLOCK_LIST;
use sluice_proto::v1::{BlockList, PlanSummary};

use crate::plan::manifests::Manifests;
use crate::plan::schedule::now;
use crate::plan::timetables;
use crate::store::Store;

/// Every `Hello` carries the summary, so a longer block list is represented by its hash alone.
const MAX_LISTED_BLOCKS: u32 = 4096;

pub fn of(plan: &NodePlan, manifests: &Manifests, store: &Store) -> PlanSummary {
    let mut blocks = BlockList::default();
    if let Some(manifest) = manifests.get(BLOCK_LIST) {
        blocks.hash = Hash::of(manifest).0.to_vec();
        blocks.prefixes = active_blocks(manifest, manifests, store).map(|prefixes| encode(&prefixes));
    }
    PlanSummary { blocks: Some(blocks), ..PlanSummary::of(plan) }
}

/// Returns `None` if the list is too long or unreadable.
fn active_blocks(manifest: &[u8], manifests: &Manifests, store: &Store) -> Option<Vec<IpNet>> {
    let manifest = Manifest::decode(manifest).ok()?;
    if manifest.v4.saturating_add(manifest.v6) > MAX_LISTED_BLOCKS {
        return None;
    }
    let read_shard = |hash| store.shards(&[hash]).ok()?.pop()?;
    let all = AddressSet::from_shards(&manifest, read_shard).ok()?;
    let expired = timetables::expired(store, manifests, BLOCK_LIST, now());
    Some(all.without(&expired).iter().collect())
}
