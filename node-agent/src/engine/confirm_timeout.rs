//! Confirms a plan when the operator's heartbeats continue, and rolls it back when the confirm timeout expires.

use std::collections::BTreeSet;
use std::time::Duration;

use sluice_plan::{Epoch, Hash, NodePlan};
use tokio::task::spawn_blocking;
use tokio::time::Instant;

use super::Engine;
use super::apply::DesiredPlan;
use super::state::RejectedPlan;
use crate::plan::commit_confirm::{Confirmation, PlanBundle, not_confirmed, persist, policies_of};
use crate::plan::schedule::{HashedPlan, PlanSchedule, now};
use crate::plan::sets;

/// Within this an agent that has started reaches an operator that is there, in milliseconds.
const DIALLED: i64 = 10_000;

/// The end of the present silence, told once: a clock that is set meanwhile neither cuts a trial short nor draws it out.
#[derive(Default)]
pub(super) struct ConfirmTimer(Option<(i64, Instant)>);

impl ConfirmTimer {
    /// All but `at` in milliseconds. After a restart the clock may say that the end is far: then it is as far as ever.
    fn ends(&mut self, until: i64, patience: i64, now: i64, at: Instant) -> Instant {
        if let Some((known, ends)) = self.0
            && known == until
        {
            return ends;
        }
        // Time in which no agent ran proves nothing: whoever starts anew has to dial first.
        let left = until.saturating_sub(now).clamp(patience.min(DIALLED), patience.max(0));
        let ends = at + Duration::from_millis(left.unsigned_abs());
        self.0 = Some((until, ends));
        ends
    }
}

impl Engine {
    /// What becomes of the trial once this plan is in force.
    pub(super) fn confirmation_for(&self, hash: Hash, plan: &NodePlan) -> Option<Confirmation> {
        if self.applied.hash() == Some(hash) {
            // Nothing else is wanted any more.
            return self.confirmation.clone().filter(|confirmation| confirmation.rolled_back().is_none());
        }
        if plan.confirm_ms == 0 {
            return None;
        }
        let former = match &self.confirmation {
            // The plan in force may be the one that must go.
            Some(Confirmation::Pending { former, .. }) => former.clone(),
            // Nobody signed what is left when a first plan is taken back, so a restart would not believe it.
            _ => self.bundle().filter(|bundle| bundle.schedule != PlanSchedule::default()),
        };
        Some(Confirmation::Pending { until: now() + i64::from(plan.confirm_ms), former })
    }

    /// Whether the plan was taken back and is not to be tried again.
    ///
    /// Neither is another that brings the same policies. The operator makes one by itself, when a backend falls ill because
    /// the plan that was taken back kept everybody from it: the node would be cut off over and over.
    pub(super) fn was_rolled_back(&self, offered: &HashedPlan) -> bool {
        let Some(confirmation) = &self.confirmation else { return false };
        let policies = policies_of(&offered.plan);
        confirmation.rolled_back().is_some_and(|(_, hash)| hash == offered.hash)
            || confirmation.rolled_back_policies() == Some(policies)
                && policies_of(&self.applied.plan) != policies
    }

    /// The operator wants something else than what was taken back.
    pub(super) fn forget_rollback(&mut self) {
        if self.confirmation.as_ref().is_some_and(|confirmation| confirmation.rolled_back().is_some()) {
            self.set_confirmation(None);
        }
    }

    /// When silence has lasted for too long.
    pub(super) fn confirm_deadline(&mut self) -> Option<Instant> {
        let (until, patience) = (self.confirmation.as_ref()?.until()?, self.confirm_timeout_ms());
        Some(self.confirm_timer.ends(until, patience, now(), Instant::now()))
    }

    /// How long the operator may be silent, in milliseconds.
    fn confirm_timeout_ms(&self) -> i64 {
        i64::from(match &self.confirmation {
            Some(Confirmation::RolledBack { undone, .. }) => undone.schedule.first().plan.confirm_ms,
            // Also once a successor has taken its place.
            _ => self.applied.schedule.first().plan.confirm_ms,
        })
    }

    /// Handles a heartbeat that arrived at `at`.
    pub(super) async fn on_heartbeat(&mut self, at: Instant) -> anyhow::Result<()> {
        if at < self.settled {
            return Ok(());
        }
        match &self.confirmation {
            // A plan that is not attached yet cannot have cut the node off, so its timeout starts again.
            Some(Confirmation::Pending { former, .. }) if self.awaits_turn() => {
                let until = now() + self.confirm_timeout_ms();
                self.confirmation = Some(Confirmation::Pending { until, former: former.clone() });
                return Ok(());
            }
            Some(Confirmation::Pending { .. }) => {
                self.set_confirmation(None);
                self.forget_shards().await?;
            }
            Some(Confirmation::RolledBack { undone, .. }) => {
                let (epoch, hash) = (undone.plan.epoch, undone.plan.hash);
                let policies = policies_of(&undone.schedule.first().plan);
                self.set_confirmation(Some(Confirmation::Rejected { epoch, hash, policies }));
            }
            Some(Confirmation::Rejected { .. }) | None => return Ok(()),
        }
        self.publish().await;
        Ok(())
    }

    /// Puts the former plan back, or the newest once more where that did not help.
    pub(super) async fn on_confirm_timeout(&mut self) -> anyhow::Result<()> {
        let patience = self.confirm_timeout_ms();
        match (self.confirmation.take(), self.bundle()) {
            (Some(Confirmation::Pending { former, .. }), Some(undone)) => {
                tracing::error!(
                    epoch = %undone.plan.epoch, hash = %undone.plan.hash,
                    "lost contact with the operator after applying this plan; rolling back to the previous plan"
                );
                let confirmation =
                    Confirmation::RolledBack { until: now() + patience, undone: undone.clone() };
                if !self.switch_to(former.as_ref(), &undone, Some(confirmation)).await? {
                    let until = now() + patience;
                    self.confirmation = Some(Confirmation::Pending { until, former });
                }
            }
            (Some(Confirmation::RolledBack { undone, .. }), _) => {
                tracing::warn!(
                    epoch = %undone.plan.epoch, hash = %undone.plan.hash,
                    "the operator is still unreachable after the rollback; applying the plan again"
                );
                self.switch_to(Some(&undone), &undone, None).await?;
            }
            (other, _) => self.confirmation = other,
        }
        self.publish().await;
        Ok(())
    }

    /// True if it is in force now.
    async fn switch_to(
        &mut self,
        to: Option<&PlanBundle>,
        newest: &PlanBundle,
        confirmation: Option<Confirmation>,
    ) -> anyhow::Result<bool> {
        let (provenance, schedule, manifests) = match to {
            Some(to) => (to.provenance(), to.schedule.clone().at(now()), to.sets.clone()),
            // It never had any: what is on its disk then proves nothing, and after a restart it asks for a plan.
            None => (newest.provenance(), PlanSchedule::default(), sets::Manifests::new()),
        };
        let wanted = DesiredPlan::new(schedule, manifests);
        let hash = wanted.hash();
        self.complete_facts(&wanted.schedule.current().plan).await;
        self.apply(provenance, wanted, confirmation).await?;
        let is_in_force = self.applied.hash() == Some(hash);
        if is_in_force {
            self.report_rollback();
        }
        Ok(is_in_force)
    }

    /// A plan that was taken back is said to be.
    pub(super) fn report_rollback(&mut self) {
        if let Some((epoch, hash)) = self.confirmation.as_ref().and_then(Confirmation::rolled_back) {
            self.reject_unconfirmed(epoch, hash);
        }
    }

    pub(super) fn reject_unconfirmed(&mut self, epoch: Epoch, hash: Hash) {
        self.applied.reject(RejectedPlan { epoch, hash, sets: Vec::new(), problem: not_confirmed() });
    }

    /// All shards but those that some plan may need.
    pub(super) async fn forget_shards(&self) -> anyhow::Result<()> {
        let mut used: BTreeSet<Hash> = sets::shards(&self.applied.manifests);
        if let Some(other) = self.confirmation.as_ref().and_then(Confirmation::other) {
            used.extend(sets::shards(&other.sets));
        }
        let shard_store = self.shards.clone();
        Ok(spawn_blocking(move || shard_store.retain(used)).await?)
    }

    fn bundle(&self) -> Option<PlanBundle> {
        let provenance = self.applied.provenance.as_ref()?;
        Some(PlanBundle::new(provenance, &self.applied.schedule, &self.applied.manifests))
    }

    fn set_confirmation(&mut self, confirmation: Option<Confirmation>) {
        if !self.store_is_stale
            && let Err(error) = self.store.update(|update| persist(confirmation.as_ref(), update))
        {
            tracing::warn!(%error, "cannot store the plan's confirmation state");
        }
        self.confirmation = confirmation;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: i64 = 3_600_000;

    #[test]
    fn a_clock_that_is_set_neither_cuts_a_trial_short_nor_draws_it_out() {
        let (mut silence, begun) = (ConfirmTimer::default(), Instant::now());
        let ends = silence.ends(30_000, 30_000, 0, begun);
        assert_eq!(ends, begun + Duration::from_secs(30));
        for now in [-HOUR, HOUR] {
            assert_eq!(silence.ends(30_000, 30_000, now, begun + Duration::from_secs(5)), ends);
        }
        // The next trial, and one that is read from disk by a clock that was set back.
        let next = begun + Duration::from_secs(60);
        assert_eq!(silence.ends(90_000, 30_000, 60_000, next), next + Duration::from_secs(30));
        let read = ConfirmTimer::default().ends(30_000, 30_000, -HOUR, begun);
        assert_eq!(read, begun + Duration::from_secs(30));
        let late = ConfirmTimer::default().ends(30_000, 30_000, HOUR, begun);
        assert_eq!(late, begun + Duration::from_secs(10), "its end passed while no agent ran");
    }
}
