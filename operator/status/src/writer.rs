//! Writes statuses to the Kubernetes API or to files.

use serde_json::Value;

pub(crate) mod diff;
pub mod directory;
pub mod kubernetes;
pub(crate) mod rate_limit;

/// A status that an earlier write left.
#[derive(Clone, Debug, PartialEq)]
pub struct ExistingStatus {
    /// The object's uid. Empty in directory mode.
    pub uid: String,
    pub status: Value,
}
