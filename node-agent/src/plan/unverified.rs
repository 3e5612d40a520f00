//! A stored plan whose signature does not verify, as after a change of the CA.
//!
//! The agent never loads such a plan. The operator must still learn what it contains: either the programs of an earlier agent
//! run it, or the node has lost those policies in a reboot.

use sluice_plan::Epoch;
use sluice_policy::BLOCK_LIST;
use sluice_proto::v1::PlanSummary;

use crate::plan::manifests::Manifests;
use crate::plan::schedule::{HashedPlan, PlanSchedule, now};
use crate::report::plan_summary;
use crate::storage::keys::CLUSTER;
use crate::store::{PLAN, SETS, SUCCESSORS, Store};

/// The programs that the agent found when it started.
#[derive(Clone, Copy)]
pub enum Programs {
    Attached,
    Gone,
}

pub struct UnverifiedPlan {
    programs: Programs,
    cluster_id: String,
    epoch: Epoch,
    schedule: PlanSchedule,
    manifests: Manifests,
}

impl UnverifiedPlan {
    /// Returns `None` if no plan is stored, or if it does not decode.
    pub fn read(store: &Store, programs: Programs) -> Option<UnverifiedPlan> {
        let stored = store.get(PLAN).ok()??;
        let first = HashedPlan::new(stored.plans().next()?);
        let successors = store.get(SUCCESSORS).ok()?.unwrap_or_default();
        Some(UnverifiedPlan {
            programs,
            cluster_id: store.get(CLUSTER).ok()?.unwrap_or_default(),
            epoch: stored.epoch,
            schedule: PlanSchedule::read(first, &successors).ok()?,
            manifests: store.get(SETS).ok()?.unwrap_or_default(),
        })
    }

    /// Describes the plan for the operator. It leaves out the filters that have expired.
    pub fn summary(&self, store: &Store) -> PlanSummary {
        let schedule = self.schedule.clone().at(now());
        let mut summary = plan_summary::of(&schedule.current().plan, &self.manifests, store);
        match self.programs {
            Programs::Attached => PlanSummary {
                unverified_epoch: Some(self.epoch.into()),
                unverified_cluster_id: self.cluster_id.clone(),
                ..summary
            },
            // The node has nothing to keep, so it takes the operator's plan at once.
            Programs::Gone => {
                if summary.has_no_blocks() {
                    summary.objects.retain(|path| path.strip_prefix("XdpFilter/") != Some(BLOCK_LIST));
                }
                PlanSummary {
                    unloaded_objects: summary.objects,
                    unloaded_vips: summary.vip_owners,
                    ..PlanSummary::default()
                }
            }
        }
    }
}
