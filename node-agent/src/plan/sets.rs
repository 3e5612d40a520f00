//! Loads a plan's address sets into the kernel from their manifests and the shards on disk.

use std::collections::BTreeMap;
use std::sync::Arc;

use sluice_address_set::{AddressSet, Manifest};
use sluice_datapath::{Datapath, KernelSet, KernelSets};
use sluice_plan::{Hash, NodePlan};
use sluice_problem::{Problem, Reason};

use crate::plan::manifests::Manifests;
use crate::plan::schedule::now;
use crate::plan::timetables;
use crate::store::Store;

/// Rejects sets whose total size exceeds the node's limit, before any of them is built.
pub fn check_capacity(plan: &NodePlan, manifests: &Manifests, limit: u64) -> Result<(), Problem> {
    let named = plan.sets.iter().filter_map(|name| manifests.get(name));
    let total: u64 = named.filter_map(|bytes| Manifest::decode(bytes).ok()).map(|set| set.weight()).sum();
    if total <= limit {
        return Ok(());
    }
    let detail = format!(
        "the plan's address sets have {total} prefixes (an IPv6 prefix counts as six), but this node's limit is \
         {limit}: shorten the lists, or give the agent more memory"
    );
    Err(Problem::new(Reason::TooManyPrefixes, detail))
}

/// Builds the plan's sets that are new, have changed or have expired entries, and offers them to the data plane. `before` are the
/// manifests of the active sets.
pub fn offer(
    datapath: &mut Datapath,
    store: &Store,
    plan: &NodePlan,
    manifests: &Manifests,
    before: &Manifests,
) -> Result<(), Problem> {
    let mut offered = KernelSets::new();
    for name in &plan.sets {
        // The data plane reports a missing set.
        let Some(bytes) = manifests.get(name) else { continue };
        let hash = Hash::of(bytes);
        let expired = timetables::expired(store, manifests, name, now());
        let is_current =
            datapath.sets().get(name).is_some_and(|set| set.hash() == hash && *set.expired() == expired);
        if is_current {
            continue;
        }

        // The active set can be the base of the new one only if it has exactly the contents of its manifest.
        let former = match (datapath.sets().get(name), before.get(name)) {
            (Some(set), Some(manifest)) if set.hash() == Hash::of(manifest) && set.expired().is_empty() => {
                Some((set.contents(), manifest))
            }
            _ => None,
        };
        let _making = tracing::info_span!("make-set", name).entered();
        let contents = read(store, bytes, former)
            .map_err(|detail| Problem::new(Reason::InvalidSet, format!("address set {name}: {detail}")))?;
        let set = KernelSet::make_without(hash, contents, expired).map_err(|error| Problem::from(&error))?;
        offered.insert(name.clone(), Arc::new(set));
    }
    datapath.offer_sets(offered);
    Ok(())
}

/// Builds a set from its shards. If `former` has the set's current contents and manifest, reads only the changed shards.
fn read(
    store: &Store,
    manifest: &[u8],
    former: Option<(&AddressSet, &Vec<u8>)>,
) -> Result<AddressSet, String> {
    let manifest = Manifest::decode(manifest).map_err(|error| error.to_string())?;
    let shard = |hash: Hash| store.shards(&[hash]).ok()?.pop()?;
    if let Some((contents, bytes)) = former
        && let Ok(from) = Manifest::decode(bytes)
        && let Ok(followed) = contents.follow(&from, &manifest, shard)
    {
        return Ok(followed);
    }
    let stored_shards = store.shards(&manifest.shards).map_err(|error| error.to_string())?;
    let shards: BTreeMap<_, _> = manifest.shards.iter().copied().zip(stored_shards).collect();
    let set = AddressSet::from_shards(&manifest, |hash| shards.get(&hash).cloned().flatten());
    set.map_err(|error| error.to_string())
}
