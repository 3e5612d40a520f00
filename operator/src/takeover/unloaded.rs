//! Remembers the policies that nodes have lost in a reboot, because they could not verify their stored plans. No I/O.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use sluice_index::Snapshot;
use sluice_raft::Blob;

/// The most policies that are stored for one node. It limits what a faulty agent can add to the store.
const MAX_POLICIES: usize = 256;
/// The length of the longest kind and the longest name.
const MAX_PATH_BYTES: usize = 270;

/// By node name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnloadedPolicies(BTreeMap<String, Unloaded>);

/// Policies are named as `KIND/NAME`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Unloaded {
    /// A new leader gets the same `Hello` again, and must not reopen what has been settled since.
    reported: BTreeSet<String>,
    missing: BTreeSet<String>,
}

impl Blob for UnloadedPolicies {
    const KEY: &'static str = "unloaded-policies";
}

impl UnloadedPolicies {
    /// Records the policies that the node had. Returns true if that is news.
    pub fn note(&mut self, node: &str, paths: &[String]) -> bool {
        let plausible = paths.iter().filter(|path| path.len() <= MAX_PATH_BYTES).take(MAX_POLICIES);
        let reported: BTreeSet<String> = plausible.cloned().collect();
        if reported.is_empty() || self.0.get(node).is_some_and(|known| known.reported == reported) {
            return false;
        }
        self.0.insert(node.to_owned(), Unloaded { missing: reported.clone(), reported });
        true
    }

    /// Forgets the policies that select their node again.
    pub fn settle(&mut self, snapshot: &Snapshot) {
        for (node, unloaded) in &mut self.0 {
            let Some(class) = snapshot.class_of(node) else { continue };
            for object in class.objects().chain(class.bgp_peers.iter().map(|peer| &peer.object)) {
                unloaded.missing.remove(&format!("{}/{}", object.kind, object.name));
            }
        }
    }

    pub fn give_up(&mut self) {
        for unloaded in self.0.values_mut() {
            unloaded.missing.clear();
        }
    }

    pub fn forget(&mut self, node: &str) {
        self.0.remove(node);
    }

    /// Returns the policies that each node still lacks.
    pub fn missing(&self) -> impl Iterator<Item = (&String, &BTreeSet<String>)> {
        self.0.iter().map(|(node, unloaded)| (node, &unloaded.missing))
    }
}
