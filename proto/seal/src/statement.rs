use sluice_plan::{Epoch, Hash, encode};

/// The signed statement that a node must enforce a set of resources at an epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SignedPayload<'a> {
    /// The store that the epoch comes from.
    pub cluster_id: &'a str,
    pub node: &'a str,
    pub epoch: Epoch,
    /// The hash of all resources after the update; see [`sluice_plan::fleet_hash`].
    pub fleet_hash: Hash,
    /// The version of the plan encoding. The same bytes could decode to a different plan in another version.
    pub schema: u32,
}

/// No plan has this schema, so a signature of policies is valid for no plan.
const POLICIES_SCHEMA: u32 = 0;

impl SignedPayload<'_> {
    /// Returns the statement that the update's plan was compiled from the documents with these hashes.
    #[must_use]
    pub fn for_policies(self, documents: &[Hash]) -> Self {
        let fleet_hash = Hash::of(&encode(&(self.fleet_hash, documents)));
        SignedPayload { fleet_hash, schema: POLICIES_SCHEMA, ..self }
    }

    /// Returns the canonical encoding.
    pub fn bytes(&self) -> Vec<u8> {
        let SignedPayload { cluster_id, node, epoch, fleet_hash, schema } = self;
        encode(&(DOMAIN, schema, cluster_id, node, epoch, fleet_hash))
    }
}

/// The domain separator. Any other use of the key must have a different one.
const DOMAIN: &str = "sluice plan signature 1";
