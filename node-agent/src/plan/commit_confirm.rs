//! The persisted commit-confirm state, which determines whether a newly applied plan stays or is rolled back.
//!
//! A plan with a confirm timeout is applied provisionally. If the agent has no contact with the operator within the timeout, it
//! restores the previous plan. If contact then returns within a second timeout, the new plan is rejected and not tried again.
//! Otherwise the new plan was not the cause, and the agent reapplies it.

use serde::{Deserialize, Serialize};
use sluice_plan::{Epoch, Hash, NodePlan, PolicyRef, encode};
use sluice_problem::{Problem, Reason};
use sluice_seal::PlanSignature;

use crate::Config;
use crate::plan::Provenance;
use crate::plan::manifests::Manifests;
use crate::plan::schedule::PlanSchedule;
use crate::plan::stored;
use crate::store::{Key, Store, StoredPlan, StoredSuccessors, Update};

/// Written in the same transaction as the active plan.
pub const CONFIRMATION: Key<Confirmation> = Key::new("confirmation");
/// The successors of the plan that [`Confirmation::other`] returns.
/// They are a separate record, like [`SUCCESSORS`](crate::store::SUCCESSORS).
pub const OTHER_SUCCESSORS: Key<StoredSuccessors> = Key::new("confirmation-successors");
/// The hash of a rejected plan's policies, which must not be applied again as part of another plan.
pub const REJECTED_POLICIES: Key<Hash> = Key::new("confirmation-refused-policies");

/// Times are Unix milliseconds, because they outlive the process.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Confirmation {
    /// The active plan is rolled back unless a heartbeat confirms it before `until`.
    Pending { until: i64, former: Option<PlanBundle> },
    /// The plan was rolled back. If no heartbeat arrives before `until`, the plan did not cause the outage.
    RolledBack { until: i64, undone: PlanBundle },
    /// Contact with the operator returned after the rollback. `policies` is stored as a separate record.
    Rejected {
        epoch: Epoch,
        hash: Hash,
        #[serde(skip)]
        policies: Hash,
    },
}

/// A plan with everything that is needed to apply it again.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct PlanBundle {
    cluster: String,
    signature: PlanSignature,
    pub plan: StoredPlan,
    pub sets: Manifests,
    /// The plan and its successors. After a read from disk, signature verification fills this in.
    #[serde(skip)]
    pub schedule: PlanSchedule,
}

/// Hashes the policy versions and the failsafe, which identifies a user's configuration across plans. State that the
/// operator derives itself, such as backend health, is excluded.
pub fn policies_of(plan: &NodePlan) -> Hash {
    let filters = plan.filters.parts.iter().map(|part| &part.policy);
    let balancers = plan.balancers.parts.iter().map(|part| &part.policy);
    let policies: Vec<&PolicyRef> = filters.chain(balancers).collect();
    Hash::of(&encode(&(policies, &plan.failsafe)))
}

/// Reads the state that [`persist`] wrote. Discards it if it holds a plan without a valid signature.
pub fn read(store: &Store, config: &Config) -> crate::store::Result<Option<Confirmation>> {
    let Some(mut confirmation) = store.get(CONFIRMATION)? else { return Ok(None) };
    if let Confirmation::Rejected { policies, .. } = &mut confirmation {
        *policies = store.get(REJECTED_POLICIES)?.unwrap_or_default();
    }
    let successors = store.get(OTHER_SUCCESSORS)?.unwrap_or_default();
    Ok(confirmation.verified(config, &successors))
}

/// Writes the commit-confirm state and the other plan's successors. `None` removes both.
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

    /// Returns the epoch and hash of the rolled-back plan.
    pub fn rolled_back(&self) -> Option<(Epoch, Hash)> {
        match self {
            Confirmation::Pending { .. } => None,
            Confirmation::RolledBack { undone, .. } => Some((undone.plan.epoch, undone.plan.hash)),
            Confirmation::Rejected { epoch, hash, .. } => Some((*epoch, *hash)),
        }
    }

    /// Returns the hash of the rolled-back plan's policies.
    pub fn rolled_back_policies(&self) -> Option<Hash> {
        match self {
            Confirmation::Pending { .. } => None,
            Confirmation::RolledBack { undone, .. } => Some(policies_of(&undone.schedule.first().plan)),
            Confirmation::Rejected { policies, .. } => Some(*policies),
        }
    }

    /// Returns the plan that the agent switches to when the timeout expires.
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
        if let Some(bundle) = self.other_mut()
            && let Err(reason) = bundle.verify_signature(config, successors)
        {
            tracing::error!("cannot verify the stored plan to roll back to: {reason}");
            return None;
        }
        Some(self)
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
            stored::verify_signature(config, &self.provenance(), &self.plan, successors, &self.sets)?;
        Ok(())
    }
}

/// Returns the problem that is reported for a rolled-back plan.
pub fn not_confirmed() -> Problem {
    Problem {
        reason: Reason::NotConfirmed, message: "the agent lost contact with the operator for longer than rollout.confirmTimeout, and regained it \
             after rolling back: check whether the filter drops agent traffic, then apply a new generation"
            .into(),
    }
}
