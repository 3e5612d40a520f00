//! A stored plan whose signature does not verify, as after a change of the CA.
//!
//! The agent never loads such a plan. The programs of an earlier agent may still run it, so the operator must learn what it contains.

use sluice_plan::Epoch;
use sluice_proto::v1::PlanSummary;

use crate::plan::manifests::Manifests;
use crate::plan::schedule::{HashedPlan, PlanSchedule, now};
use crate::report::plan_summary;
use crate::storage::keys::CLUSTER;
use crate::store::{PLAN, SETS, SUCCESSORS, Store};

pub struct UnverifiedPlan {
    cluster_id: String,
    epoch: Epoch,
    schedule: PlanSchedule,
    manifests: Manifests,
}

impl UnverifiedPlan {
    /// Returns `None` if no plan is stored, or if it does not decode.
    pub fn read(store: &Store) -> Option<UnverifiedPlan> {
        let stored = store.get(PLAN).ok()??;
        let first = HashedPlan::new(stored.plans().next()?);
        let successors = store.get(SUCCESSORS).ok()?.unwrap_or_default();
        Some(UnverifiedPlan {
            cluster_id: store.get(CLUSTER).ok()?.unwrap_or_default(),
            epoch: stored.epoch,
            schedule: PlanSchedule::read(first, &successors).ok()?,
            manifests: store.get(SETS).ok()?.unwrap_or_default(),
        })
    }

    /// Describes the plan for the operator. It leaves out the filters that have expired.
    pub fn summary(&self, store: &Store) -> PlanSummary {
        let schedule = self.schedule.clone().at(now());
        PlanSummary {
            unverified_epoch: Some(self.epoch.into()),
            unverified_cluster_id: self.cluster_id.clone(),
            ..plan_summary::of(&schedule.current().plan, &self.manifests, store)
        }
    }
}
