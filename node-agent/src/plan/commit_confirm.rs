//! The persisted commit-confirm state, which determines whether a newly applied plan stays or is rolled back.
//!
//! A plan with a confirm timeout is applied provisionally. If the agent has no contact with the operator within the timeout, it
//! restores the previous plan. If contact then returns within a second timeout, the new plan is rejected and not tried again.
//! Otherwise the new plan was not the cause, and the agent reapplies it.

use serde::{Deserialize, Serialize};
use sluice_datapath::Problem;
use sluice_plan::{Epoch, Hash, NodePlan, PolicyRef, encode};
use sluice_seal::PlanSignature;

use crate::Config;
use crate::plan::Provenance;
use crate::plan::persisted;
use crate::plan::schedule::PlanSchedule;
use crate::plan::sets::Manifests;
use crate::store::{Key, Store, StoredPlan, StoredSuccessors, Update};

/// Written together with the plan that is in force.
pub const CONFIRMATION: Key<Confirmation> = Key::new("confirmation");
/// The post-expiry plans of the other plan. They are a separate record, like [`SUCCESSORS`](crate::store::SUCCESSORS).
pub const OTHER_SUCCESSORS: Key<StoredSuccessors> = Key::new("confirmation-successors");
/// Of a plan that was refused: its policies, which must not come back with another.
pub const REJECTED_POLICIES: Key<Hash> = Key::new("confirmation-refused-policies");
/// Reason of the verdict on a plan that was taken back.
pub const NOT_CONFIRMED: &str = "NotConfirmed";

/// Times are Unix milliseconds, because they outlive the process.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Confirmation {
    /// The plan in force is on trial until then.
    Pending { until: i64, former: Option<PlanBundle> },
    /// It was taken back; unless the operator is heard of until then, it was not the cause.
    RolledBack { until: i64, undone: PlanBundle },
    /// The operator was heard of without it. `policies` is a record of its own.
    Rejected {
        epoch: Epoch,
        hash: Hash,
        #[serde(skip)]
        policies: Hash,
    },
}

/// A plan with all that puts it in force again.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct PlanBundle {
    cluster: String,
    signature: PlanSignature,
    pub plan: StoredPlan,
    pub sets: Manifests,
    /// The plan and what follows it; read from disk, it is known once the plan is proven.
    #[serde(skip)]
    pub schedule: PlanSchedule,
}

/// Versions of policies and the failsafe, by which what somebody saved is known again in other plans. What the operator finds
/// out by itself, as the health of backends, is no part of it.
pub fn policies_of(plan: &NodePlan) -> Hash {
    let filters = plan.filters.parts.iter().map(|part| &part.policy);
    let balancers = plan.balancers.parts.iter().map(|part| &part.policy);
    let policies: Vec<&PolicyRef> = filters.chain(balancers).collect();
    Hash::of(&encode(&(policies, &plan.failsafe)))
}

/// What [`persist`] wrote. A plan that the operator did not sign is not put in force.
pub fn read(store: &Store, config: &Config) -> crate::store::Result<Option<Confirmation>> {
    let Some(mut found) = store.get(CONFIRMATION)? else { return Ok(None) };
    if let Confirmation::Rejected { policies, .. } = &mut found {
        *policies = store.get(REJECTED_POLICIES)?.unwrap_or_default();
    }
    let successors = store.get(OTHER_SUCCESSORS)?.unwrap_or_default();
    Ok(found.verified(config, &successors))
}

/// Writes what is on trial, with what follows the other plan, or that nothing is.
pub fn persist(confirmation: Option<&Confirmation>, update: &mut Update<'_>) -> crate::store::Result<()> {
    let Some(confirmation) = confirmation else {
        update.remove(&CONFIRMATION)?;
        return update.remove(&OTHER_SUCCESSORS);
    };
    if let Confirmation::Rejected { policies, .. } = confirmation {
        update.put(&REJECTED_POLICIES, policies)?;
    }
    update.put(&CONFIRMATION, confirmation)?;
    let other = confirmation.other().map(|bundle| bundle.schedule.stored());
    update.put(&OTHER_SUCCESSORS, &other.unwrap_or_default())
}

impl Confirmation {
    pub fn until(&self) -> Option<i64> {
        match self {
            Confirmation::Pending { until, .. } | Confirmation::RolledBack { until, .. } => Some(*until),
            Confirmation::Rejected { .. } => None,
        }
    }

    /// The plan that was taken back.
    pub fn rolled_back(&self) -> Option<(Epoch, Hash)> {
        match self {
            Confirmation::Pending { .. } => None,
            Confirmation::RolledBack { undone, .. } => Some((undone.plan.epoch, undone.plan.hash)),
            Confirmation::Rejected { epoch, hash, .. } => Some((*epoch, *hash)),
        }
    }

    /// Those of the plan that was taken back.
    pub fn rolled_back_policies(&self) -> Option<Hash> {
        match self {
            Confirmation::Pending { .. } => None,
            Confirmation::RolledBack { undone, .. } => Some(policies_of(&undone.schedule.first().plan)),
            Confirmation::Rejected { policies, .. } => Some(*policies),
        }
    }

    /// The plan that may come into force without the operator.
    pub fn other(&self) -> Option<&PlanBundle> {
        match self {
            Confirmation::Pending { former, .. } => former.as_ref(),
            Confirmation::RolledBack { undone, .. } => Some(undone),
            Confirmation::Rejected { .. } => None,
        }
    }

    fn other_mut(&mut self) -> Option<&mut PlanBundle> {
        match self {
            Confirmation::Pending { former, .. } => former.as_mut(),
            Confirmation::RolledBack { undone, .. } => Some(undone),
            Confirmation::Rejected { .. } => None,
        }
    }

    fn verified(mut self, config: &Config, successors: &StoredSuccessors) -> Option<Confirmation> {
        match self.other_mut().map_or(Ok(()), |bundle| bundle.verify_signature(config, successors)) {
            Ok(()) => Some(self),
            Err(reason) => {
                tracing::error!("cannot store the plan to roll back to: {reason}");
                None
            }
        }
    }
}

impl PlanBundle {
    pub fn new(provenance: &Provenance, schedule: &PlanSchedule, sets: &Manifests) -> PlanBundle {
        let Provenance { cluster, epoch, signature } = provenance.clone();
        let plan = StoredPlan::new(epoch, &schedule.first().plan);
        PlanBundle { cluster, signature, plan, sets: sets.clone(), schedule: schedule.clone() }
    }

    pub fn provenance(&self) -> Provenance {
        Provenance {
            cluster: self.cluster.clone(),
            epoch: self.plan.epoch,
            signature: self.signature.clone(),
        }
    }

    fn verify_signature(&mut self, config: &Config, successors: &StoredSuccessors) -> Result<(), String> {
        self.schedule =
            persisted::verify_signature(config, &self.provenance(), &self.plan, successors, &self.sets)?;
        Ok(())
    }
}

/// What is said of a plan that was taken back.
pub fn not_confirmed() -> Problem {
    Problem {
        reason: NOT_CONFIRMED.into(),
        detail: "the agent lost contact with the operator for longer than rollout.confirmTimeout, and regained it \
             after rolling back: check whether the filter drops agent traffic, then apply a new generation"
            .into(),
    }
}
