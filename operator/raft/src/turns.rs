//! The nodes that may reset their links now. They are committed, so that a new leader also waits for a node that has not returned.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::Blob;

/// The id of the granted request, by node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Turns(pub BTreeMap<String, u64>);

impl Blob for Turns {
    const KEY: &'static str = "link-reset-turns";
}
