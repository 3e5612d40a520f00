//! Loads the persisted plan and verifies that it still matches the operator's signature.

use std::sync::Arc;

use sluice_plan::{Hash, fleet_hash};
use sluice_proto::{PLAN as PLAN_KEY, set_key, successor_key};
use sluice_seal::{SignedPayload, TrustAnchors};

use crate::Config;
use crate::plan::Provenance;
use crate::plan::schedule::{HashedPlan, PlanSchedule};
use crate::plan::sets::Manifests;
use crate::storage::keys::CLUSTER;
use crate::store::{PLAN, SEAL, SETS, SUCCESSORS, Store, StoredPlan, StoredSuccessors};

/// Confirmed before this process began, and proven again.
pub struct PersistedPlan {
    pub provenance: Provenance,
    pub schedule: PlanSchedule,
    pub manifests: Manifests,
}

/// `None` where there is none that may be loaded: the operator is asked for it, and what is attached goes on meanwhile.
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

/// The plan, in the encoding that it was signed in, with what follows it. A version that knows no successors may have left
/// some that are not this plan's.
///
/// # Errors
/// Why it is not what the operator signed.
pub fn verify_signature(
    config: &Config,
    provenance: &Provenance,
    stored: &StoredPlan,
    successors: &StoredSuccessors,
    manifests: &Manifests,
) -> Result<PlanSchedule, String> {
    let ca = std::fs::read_to_string(&config.ca);
    let ca = ca.map_err(|error| format!("--ca {}: {error}", config.ca.display()))?;
    let trust =
        TrustAnchors::from_pem(&ca).map_err(|error| format!("--ca {}: {error}", config.ca.display()))?;
    let mut reason = "another release wrote it".to_owned();
    for successors in [successors, &StoredSuccessors::default()] {
        let fleet_hash = signed_hash(stored, successors, manifests);
        for plan in stored.plans() {
            let statement = SignedPayload {
                cluster_id: &provenance.cluster,
                node: &config.node,
                epoch: provenance.epoch,
                fleet_hash,
                schema: plan.schema.number(),
            };
            match trust.verify_persisted(&statement, &provenance.signature) {
                Ok(()) => {
                    let first = HashedPlan { hash: stored.hash, plan: Arc::new(plan) };
                    return PlanSchedule::read(first, successors).map_err(|error| error.to_string());
                }
                Err(refused) => reason = refused.to_string(),
            }
        }
    }
    Err(reason)
}

fn signed_hash(stored: &StoredPlan, successors: &StoredSuccessors, manifests: &Manifests) -> Hash {
    let sets = manifests.iter().map(|(name, bytes)| (set_key(name), Hash::of(bytes)));
    let next = successors.next.iter().map(|(at, bytes)| (successor_key(*at), Hash::of(bytes)));
    let resources: Vec<_> = sets.chain(next).chain([(PLAN_KEY.to_owned(), stored.hash)]).collect();
    fleet_hash(resources.iter().map(|(key, hash)| (key.as_str(), *hash)))
}
