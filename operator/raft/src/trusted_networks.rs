//! The networks that may read metrics. They are committed, so that every replica knows them and can tell its agents.

use serde::{Deserialize, Serialize};
use sluice_plan::{Hash, encode};

use crate::Blob;

/// The public prefixes of the cluster and of its administrators.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TrustedNetworks {
    /// A hash of the prefixes, or 0 if there are none.
    pub version: u64,
    pub prefixes: Vec<String>,
}

impl TrustedNetworks {
    pub fn new(prefixes: Vec<String>) -> TrustedNetworks {
        if prefixes.is_empty() {
            return TrustedNetworks::default();
        }
        let hash = Hash::of(&encode(&prefixes));
        let version = hash.0.first_chunk().copied().map_or_default(u64::from_be_bytes);
        TrustedNetworks { version, prefixes }
    }
}

impl Blob for TrustedNetworks {
    const KEY: &'static str = "trusted-networks";
}
