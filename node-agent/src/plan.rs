//! The signed plan on a node: its expiry schedule, address sets, commit-confirm state and copy on disk.

pub mod commit_confirm;
pub mod failure;
pub mod lost_interfaces;
pub mod manifests;
pub mod policies;
pub mod schedule;
pub mod sets;
pub mod stored;
pub mod timetables;
pub mod unverified;

use sluice_plan::Epoch;
use sluice_seal::PlanSignature;

/// The store and epoch that a plan comes from, and its signature.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Provenance {
    /// Id of the operator's store.
    pub cluster: String,
    pub epoch: Epoch,
    pub signature: PlanSignature,
}
