//! The epoch and resources that the agent enforces, against which updates are verified.

use std::collections::BTreeMap;

use sluice_plan::{Epoch, Hash, Schema, fleet_hash};

/// The last confirmed state.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AppliedVersion {
    pub cluster_id: String,
    /// `None` on a node that never had a plan.
    pub epoch: Option<Epoch>,
    /// Enforced resources by key, with the successors that are kept.
    pub resources: BTreeMap<String, Hash>,
    /// What was signed last and, one after the other, what it comes to by itself; empty where nothing follows.
    pub steps: Vec<BTreeMap<String, Hash>>,
    /// Which of them `resources` are.
    pub step: usize,
    /// Of the plan among them.
    pub schema: Schema,
    /// Certificate of the key that signed them.
    pub signer: Vec<u8>,
    /// A word of the operator decides whether the plan stays.
    pub awaits_confirmation: bool,
}

impl AppliedVersion {
    pub fn fleet_hash(&self) -> Hash {
        fleet_hash(self.resources.iter().map(|(key, hash)| (key.as_str(), *hash)))
    }
}
