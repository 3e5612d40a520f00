//! The policies from which each plan was compiled. Nodes store them, and hand them back after the store is lost.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use sluice_plan::Hash;

use crate::Blob;

/// Each policy is an opaque document. Plans share the documents that they have in common.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlanPolicies {
    documents: BTreeMap<Hash, Bytes>,
    /// By plan hash.
    plans: BTreeMap<Hash, Vec<Hash>>,
}

impl Blob for PlanPolicies {
    const KEY: &'static str = "plan-policies";
}

impl PlanPolicies {
    pub fn set(&mut self, plan: Hash, documents: &[Bytes]) {
        if documents.is_empty() {
            return;
        }
        let hashes = Vec::from_iter(documents.iter().map(|document| Hash::of(document)));
        self.documents.extend(hashes.iter().copied().zip(documents.iter().cloned()));
        self.plans.insert(plan, hashes);
    }

    pub fn is_empty(&self) -> bool {
        self.plans.is_empty()
    }

    /// Returns the hashes of the plan's documents, in their order.
    pub fn hashes_of(&self, plan: Hash) -> &[Hash] {
        self.plans.get(&plan).map_or(&[], Vec::as_slice)
    }

    pub fn documents_of(&self, plan: Hash) -> Vec<Bytes> {
        self.hashes_of(plan).iter().filter_map(|hash| self.documents.get(hash)).cloned().collect()
    }
}
