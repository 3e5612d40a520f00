//! The store's main records. Other modules define further keys.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use sluice_plan::{Epoch, Hash, NodePlan, Schema};
use sluice_seal::PlanSignature;

use crate::store::Key;

/// The last confirmed plan, which the agent enforces at startup.
pub const PLAN: Key<StoredPlan> = Key::new("plan");
/// The operator's signature of the plan and its sets.
pub const SEAL: Key<PlanSignature> = Key::new("seal");
/// The encoded manifest of each active address set, by name.
pub const SETS: Key<BTreeMap<String, Vec<u8>>> = Key::new("sets");
/// The plan's expiry schedule.
pub const SUCCESSORS: Key<StoredSuccessors> = Key::new("successors");
pub const IDENTITY: Key<Identity> = Key::new("identity");
/// The file beside the database that has a copy of [`IDENTITY`].
pub const IDENTITY_FILE: &str = "identity";

/// A plan in its canonical encoding, with its epoch.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredPlan {
    pub epoch: Epoch,
    pub hash: Hash,
    #[serde(with = "serde_bytes")]
    bytes: Vec<u8>,
}

impl StoredPlan {
    pub fn new(epoch: Epoch, plan: &NodePlan) -> StoredPlan {
        let bytes = plan.encode();
        StoredPlan { epoch, hash: Hash::of(&bytes), bytes }
    }

    /// Returns `None` if the bytes do not match the hash or do not decode with this schema.
    pub fn plan(&self, schema: Schema) -> Option<NodePlan> {
        if Hash::of(&self.bytes) != self.hash {
            return None;
        }
        NodePlan::decode(schema, &self.bytes).ok()
    }

    /// Yields the plan in each schema that can decode it. The signature determines the correct one.
    pub fn plans(&self) -> impl Iterator<Item = NodePlan> {
        Schema::ALL.into_iter().filter_map(|schema| self.plan(schema))
    }
}

/// The plans that replace the stored plan as filters expire. They use the same schema.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredSuccessors {
    /// Number of switches already made. Setting the clock back therefore cannot reactivate an expired filter.
    pub turns: u32,
    /// Each encoded plan with its activation time, in Unix milliseconds.
    pub next: Vec<(i64, Vec<u8>)>,
}

/// The agent's TLS client credentials, in PEM.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Identity {
    pub certificate: String,
    pub private_key: String,
    /// The CA certificates that verify the operator.
    pub authorities: String,
    /// The certificate's expiry time, in Unix seconds.
    pub not_after: i64,
}

impl std::fmt::Debug for Identity {
    /// Omits the private key, because the output may be logged.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Identity").field("not_after", &self.not_after).finish_non_exhaustive()
    }
}
