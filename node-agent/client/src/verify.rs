//! Verifies an update's signature, hashes, completeness and epoch before it is applied.
//!
//! An update must be signed by the operator, unaltered, and no older than the plan that the node enforces.

use std::collections::{BTreeMap, BTreeSet};
use std::time::SystemTime;

use bytes::Bytes;
use sluice_address_set::CorruptShard;
use sluice_plan::{Epoch, Hash, Schema};
use sluice_problem::Reason;
use sluice_proto::{PLAN, SET, v1};
use sluice_seal::{PlanSignature, SignatureError, SignedPayload, TrustAnchors};

use crate::AppliedVersion;

/// An update whose signature and hashes have been verified.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Update {
    pub nonce: u64,
    pub epoch: Epoch,
    pub cluster_id: String,
    /// Covers all resources that the node has after the update.
    pub signature: PlanSignature,
    /// The schema of the plan, whether it is in `set` or was applied earlier.
    pub schema: Schema,
    /// The key, hash and bytes of each changed resource.
    pub set: Vec<(String, Hash, Bytes)>,
    pub removed: Vec<String>,
    /// The index in [`AppliedVersion::steps`] on which the update is based, which is the number of expiries before it.
    pub step: usize,
    /// The trace contexts of the edits in this update.
    pub traces: Vec<String>,
    /// The policies from which the plan was compiled, unless the node already has them.
    pub policies: Option<Vec<Bytes>>,
}

/// The reason why an update is rejected.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum UpdateError {
    #[error("the update has no epoch")]
    NoEpoch,
    #[error("signature verification failed: {0}")]
    Signature(SignatureError),
    #[error("epoch {offered} is older than the active epoch {held}")]
    StaleEpoch { offered: Epoch, held: Epoch },
    #[error(
        "epoch {offered} is from store `{from}`, but the active epoch {held} is from store `{of}`: run `kubectl \
         sluice recover`"
    )]
    OtherStore { offered: Epoch, from: String, held: Epoch, of: String },
    #[error("resource `{key}` does not match its hash")]
    Altered { key: String },
    #[error("the update does not match its fleet hash")]
    FleetHash,
    #[error(
        "the plan has encoding {actual}, but this agent reads {}: upgrade the older of agent and operator",
        Schema::ALL.map(|schema| schema.to_string()).join(", ")
    )]
    Schema { actual: u32 },
    #[error("address set `{key}`: {problem}")]
    Set { key: String, problem: CorruptShard },
    #[error("`{key}` is a delta against a version that this node does not have")]
    Unfollowed { key: String },
    #[error("shard {0} does not match its hash")]
    AlteredShard(Hash),
    #[error("cannot store the address set shards: {0}")]
    NotPersisted(String),
}

impl UpdateError {
    /// Returns the `reason` for the status conditions.
    pub fn reason(&self) -> Reason {
        match self {
            UpdateError::NoEpoch => Reason::InvalidUpdate,
            UpdateError::Signature(SignatureError::Unsigned) => Reason::Unsigned,
            UpdateError::Signature(SignatureError::Foreign(_)) => Reason::ForeignSigner,
            UpdateError::Signature(SignatureError::Expired) => Reason::SignerExpired,
            UpdateError::Signature(SignatureError::Altered) => Reason::BadSignature,
            UpdateError::StaleEpoch { .. } => Reason::StaleEpoch,
            UpdateError::OtherStore { .. } => Reason::OtherStore,
            UpdateError::Unfollowed { .. }
            | UpdateError::Altered { .. }
            | UpdateError::AlteredShard(_)
            | UpdateError::FleetHash => Reason::HashMismatch,
            UpdateError::Schema { .. } => Reason::UnknownSchema,
            UpdateError::Set { .. } => Reason::InvalidSet,
            UpdateError::NotPersisted(_) => Reason::StateNotKept,
        }
    }

    /// Returns the results to send to the operator. They reject every resource in the update and every applied one, so that an
    /// update without resources is answered too. The applied state does not change.
    pub(crate) fn verdicts(&self, update: &v1::Update, applied: &AppliedVersion) -> v1::Verdicts {
        let set = update.set.iter().map(|resource| (resource.key.clone(), resource.hash.clone()));
        let applied = applied.resources.iter().map(|(key, hash)| (key.clone(), hash.0.to_vec()));
        let resources: BTreeMap<_, _> = applied.chain(set).collect();
        let resource = |(key, hash)| v1::ResourceVerdict {
            key,
            hash,
            stage: v1::VerdictStage::Rejected.into(),
            reason: self.reason().to_string(),
            detail: self.to_string(),
            ..v1::ResourceVerdict::default()
        };
        v1::Verdicts {
            nonce: update.nonce,
            epoch: update.epoch,
            resources: resources.into_iter().map(resource).collect(),
        }
    }
}

/// The context in which updates are verified.
pub(crate) struct UpdateVerifier<'a> {
    pub node: &'a str,
    pub trust: &'a TrustAnchors,
    /// The signer's certificate for updates that include none.
    pub signer: &'a [u8],
    pub now: SystemTime,
}

impl UpdateVerifier<'_> {
    /// Returns the verified update. It checks the signature first, so that no other unauthenticated content is processed.
    pub fn verify(&self, update: &v1::Update, applied: &AppliedVersion) -> Result<Update, UpdateError> {
        let epoch = update.epoch.map(Epoch::from).ok_or(UpdateError::NoEpoch)?;
        let schema_number = schema(update, applied);
        let signature = self.verify_signature(update, epoch, schema_number)?;
        check_epoch(update, epoch, applied)?;
        let schema = Schema::numbered(schema_number).ok_or(UpdateError::Schema { actual: schema_number })?;

        let set = update.set.iter().map(resource).collect::<Result<Vec<_>, _>>()?;
        let keys: BTreeSet<&str> = set.iter().map(|(key, ..)| key.as_str()).collect();
        if keys.len() != set.len() {
            // The fleet hash covers only one resource per key.
            return Err(UpdateError::FleetHash);
        }
        let step = step(update, &set, applied).ok_or(UpdateError::FleetHash)?;

        Ok(Update {
            nonce: update.nonce,
            epoch,
            cluster_id: update.cluster_id.clone(),
            signature,
            schema,
            set,
            removed: update.removed.clone(),
            step,
            traces: update.traces.clone(),
            policies: update.policies.as_ref().map(|policies| policies.documents.clone()),
        })
    }

    fn verify_signature(
        &self,
        update: &v1::Update,
        epoch: Epoch,
        schema: u32,
    ) -> Result<PlanSignature, UpdateError> {
        let certificate = if update.signer.is_empty() { self.signer } else { &update.signer };
        let signature =
            PlanSignature { certificate: certificate.to_vec(), signature: update.signature.clone() };
        let fleet_hash = Hash::from_slice(&update.fleet_hash).ok_or(UpdateError::FleetHash)?;
        let cluster_id = &update.cluster_id;
        let payload = SignedPayload { cluster_id, node: self.node, epoch, fleet_hash, schema };
        self.trust.verify(&payload, &signature, self.now).map_err(UpdateError::Signature)?;

        if let Some(policies) = &update.policies {
            let hashes = Vec::from_iter(policies.documents.iter().map(|document| Hash::of(document)));
            let of_policies =
                PlanSignature { certificate: certificate.to_vec(), signature: policies.signature.clone() };
            let payload = payload.for_policies(&hashes);
            self.trust.verify(&payload, &of_policies, self.now).map_err(UpdateError::Signature)?;
        }
        Ok(signature)
    }
}

/// Rejects an older epoch. An epoch from another store must have a higher incarnation.
fn check_epoch(update: &v1::Update, offered: Epoch, applied: &AppliedVersion) -> Result<(), UpdateError> {
    let Some(held) = applied.epoch else { return Ok(()) };
    let is_other_store = !applied.cluster_id.is_empty() && applied.cluster_id != update.cluster_id;
    if is_other_store && offered.incarnation <= held.incarnation {
        return Err(UpdateError::OtherStore {
            offered,
            from: update.cluster_id.clone(),
            held,
            of: applied.cluster_id.clone(),
        });
    }
    if offered < held {
        return Err(UpdateError::StaleEpoch { offered, held });
    }
    Ok(())
}

/// Returns the schema number of the plan that is active after the update.
fn schema(update: &v1::Update, applied: &AppliedVersion) -> u32 {
    let plan = update.set.iter().find(|resource| resource.key == PLAN);
    plan.map_or(applied.schema.number(), |plan| plan.schema)
}

/// Finds the step of the expiry schedule from which the update leads to its fleet hash. The operator may reach an expiry earlier
/// or later than this node does.
fn step(update: &v1::Update, set: &[(String, Hash, Bytes)], applied: &AppliedVersion) -> Option<usize> {
    let leads_to_fleet_hash = |resources: &BTreeMap<String, Hash>| {
        let mut after = resources.clone();
        for key in &update.removed {
            after.remove(key);
        }
        after.extend(set.iter().map(|(key, hash, _)| (key.clone(), *hash)));
        update.fleet_hash == AppliedVersion { resources: after, ..AppliedVersion::default() }.fleet_hash().0
    };
    if leads_to_fleet_hash(&applied.resources) {
        Some(applied.step)
    } else {
        applied.steps.iter().position(leads_to_fleet_hash)
    }
}

/// Checks a resource's hash. Only address sets may arrive as deltas, and their hash is checked after the delta is applied.
fn resource(resource: &v1::Resource) -> Result<(String, Hash, Bytes), UpdateError> {
    let altered = || UpdateError::Altered { key: resource.key.clone() };
    let hash = Hash::from_slice(&resource.hash).ok_or_else(altered)?;
    let is_delta = resource.change.is_some() && resource.key.starts_with(SET);
    if !is_delta && Hash::of(&resource.bytes) != hash {
        return Err(altered());
    }
    Ok((resource.key.clone(), hash, resource.bytes.clone()))
}

#[cfg(test)]
mod tests;
