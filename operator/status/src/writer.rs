//! Writes statuses to the Kubernetes API or to files.

use serde_json::Value;

pub(crate) mod diff;
pub mod directory;
pub mod kubernetes;
pub(crate) mod rate_limit;

/// A status that was written before.
#[derive(Clone, Debug, PartialEq)]
pub struct ExistingStatus {
    /// Of the object; files have none.
    pub uid: String,
    pub status: Value,
}
