//! The epoch and resources that the agent enforces, against which updates are verified.

use std::collections::BTreeMap;

use sluice_plan::{Epoch, Hash, Schema, fleet_hash};

/// The state that the agent has applied.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct AppliedVersion {
    pub cluster_id: String,
    /// `None` on a node that never had a plan.
    pub epoch: Option<Epoch>,
    /// The hash of each resource by key, including stored successors.
    pub resources: BTreeMap<String, Hash>,
    /// The resources of the last signed update, followed by the resources after each expiry. Empty if there are no successors.
    pub steps: Vec<BTreeMap<String, Hash>>,
    /// The index of `resources` in `steps`.
    pub step: usize,
    /// The schema of the plan in `resources`.
    pub schema: Schema,
    /// The certificate of the key that signed the resources.
    pub signer: Vec<u8>,
    /// The node needs heartbeats soon, to confirm its plan or to get its turn to reset a link.
    pub awaits_confirmation: bool,
    pub summary: Option<sluice_proto::v1::PlanSummary>,
}

impl AppliedVersion {
    pub fn fleet_hash(&self) -> Hash {
        fleet_hash(self.resources.iter().map(|(key, hash)| (key.as_str(), *hash)))
    }
}
