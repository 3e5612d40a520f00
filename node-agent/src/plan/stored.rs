//! Turns the plan that an agent of any release has stored into today's types, and verifies the operator's signature again.
//!
//! Release 0.2.0 stores schema 3, and releases up to 0.8.0 do so for a plan without sections. No record says which schema a plan has,
//! so the signature decides. The agent's other records have had one format.

use std::sync::Arc;

use sluice_datapath::is_verified_plan;
use sluice_plan::{Hash, Schema, encode, fleet_hash};
use sluice_proto::{PLAN as PLAN_KEY, set_key, successor_key};
use sluice_seal::{SignedPayload, TrustAnchors};

use crate::Config;
use crate::plan::Provenance;
use crate::plan::manifests::Manifests;
use crate::plan::schedule::{HashedPlan, PlanSchedule};
use crate::storage::keys::CLUSTER;
use crate::store::{PLAN, SEAL, SETS, SUCCESSORS, Store, StoredPlan, StoredSuccessors};

/// A plan that an earlier process confirmed, and whose signature has been verified again.
pub struct PersistedPlan {
    pub provenance: Provenance,
    pub schedule: PlanSchedule,
    pub manifests: Manifests,
}

/// Returns `None` if no valid plan is stored. The agent then requests one, and the attached programs keep running meanwhile.
///
/// # Errors
/// The store cannot be read.
pub fn read(config: &Config, store: &Store) -> crate::store::Result<Option<PersistedPlan>> {
    let Some(stored) = store.get(PLAN)? else { return Ok(None) };
    let epoch = stored.epoch;
    let provenance = Provenance {
        cluster: store.get(CLUSTER)?.unwrap_or_default(),
        epoch,
        signature: store.get(SEAL)?.unwrap_or_default(),
    };
    let manifests = store.get(SETS)?.unwrap_or_default();
    let successors = store.get(SUCCESSORS)?.unwrap_or_default();
    match verify_signature(config, &provenance, &stored, &successors, &manifests) {
        Ok(schedule) => Ok(Some(PersistedPlan { provenance, schedule, manifests })),
        Err(reason) => {
            tracing::error!(%epoch, "ignoring the stored plan and requesting it from the operator: {reason}");
            Ok(None)
        }
    }
}

/// Identifies a plan with its successors, its sets and its signature, for [`is_verified_plan`].
pub fn digest(provenance: &Provenance, schedule: &PlanSchedule, manifests: &Manifests) -> Hash {
    let first = schedule.first();
    digest_of(provenance, signed_hash(first.hash, &schedule.stored(), manifests), first.plan.schema)
}

fn digest_of(provenance: &Provenance, fleet_hash: Hash, schema: Schema) -> Hash {
    let Provenance { cluster, epoch, signature } = provenance;
    Hash::of(&encode(&(cluster, epoch, signature, fleet_hash, schema.number())))
}

/// Returns the plan and its successors, decoded with the signed schema.
///
/// # Errors
/// The CA file is unusable, the plan does not decode, or it neither matches the operator's signature nor has been verified since the boot.
pub fn verify_signature(
    config: &Config,
    provenance: &Provenance,
    stored: &StoredPlan,
    successors: &StoredSuccessors,
    manifests: &Manifests,
) -> Result<PlanSchedule, String> {
    let ca = std::fs::read(&config.ca).and_then(|bytes| sluice_text::decode(&bytes));
    let ca = ca.map_err(|error| format!("--ca {}: {error}", config.ca.display()))?;
    let trust =
        TrustAnchors::from_pem(&ca).map_err(|error| format!("--ca {}: {error}", config.ca.display()))?;

    let mut reason = "another release wrote it".to_owned();
    let fleet_hash = signed_hash(stored.hash, successors, manifests);
    for plan in stored.plans() {
        let payload = SignedPayload {
            cluster_id: &provenance.cluster,
            node: &config.node,
            epoch: provenance.epoch,
            fleet_hash,
            schema: plan.schema.number(),
        };
        if let Err(error) = trust.verify_persisted(&payload, &provenance.signature)
            && !is_verified_plan(&config.bpffs, digest_of(provenance, fleet_hash, plan.schema))
        {
            reason = error.to_string();
            continue;
        }
        let first = HashedPlan { hash: stored.hash, plan: Arc::new(plan) };
        return PlanSchedule::read(first, successors).map_err(|error| error.to_string());
    }
    Err(reason)
}

/// Returns the fleet hash that the operator has signed. It covers the plan, its successors and its sets.
fn signed_hash(plan: Hash, successors: &StoredSuccessors, manifests: &Manifests) -> Hash {
    let sets = manifests.iter().map(|(name, bytes)| (set_key(name), Hash::of(bytes)));
    let next = successors.next.iter().map(|(at, bytes)| (successor_key(*at), Hash::of(bytes)));
    let resources: Vec<_> = sets.chain(next).chain([(PLAN_KEY.to_owned(), plan)]).collect();
    fleet_hash(resources.iter().map(|(key, hash)| (key.as_str(), *hash)))
}
