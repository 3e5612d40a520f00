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
use crate::plan::manifests::{self, Manifests};
use crate::plan::schedule::{HashedPlan, PlanSchedule, now};

/// The time that a newly started agent needs to connect to a reachable operator, in milliseconds.
const CONNECT_TIME_MS: i64 = 10_000;

/// Converts the confirm deadline to monotonic time once, so that a wall clock change neither shortens nor extends the timeout.
#[derive(Default)]
pub(super) struct ConfirmTimer(Option<Deadline>);

#[derive(Clone, Copy)]
struct Deadline {
    unix_ms: i64,
    monotonic: Instant,
}

impl ConfirmTimer {
    /// Returns the monotonic time of `until_ms`. `now_ms` and `now` are the same moment on the two clocks. The wait never
    /// exceeds `timeout_ms`, even if the wall clock was set back before a restart.
    fn ends(&mut self, until_ms: i64, timeout_ms: i64, now_ms: i64, now: Instant) -> Instant {
        if let Some(deadline) = self.0
            && deadline.unix_ms == until_ms
        {
            return deadline.monotonic;
        }
        // The deadline may have passed while no agent ran. A restarted agent still needs time to connect.
        let min_wait_ms = timeout_ms.min(CONNECT_TIME_MS);
        let left_ms = until_ms.saturating_sub(now_ms).clamp(min_wait_ms, timeout_ms.max(0));
        let monotonic = now + Duration::from_millis(left_ms.unsigned_abs());
        self.0 = Some(Deadline { unix_ms: until_ms, monotonic });
        monotonic
    }
}

impl Engine {
    /// Returns the commit-confirm state that results from applying this plan.
    pub(super) fn confirmation_for(&self, hash: Hash, plan: &NodePlan) -> Option<Confirmation> {
        if self.applied.hash() == Some(hash) {
            // The operator now wants the active plan, so an earlier rollback no longer matters.
            return match &self.confirmation {
                Some(pending @ Confirmation::Pending { .. }) => Some(pending.clone()),
                _ => None,
            };
        }
        let has_confirm_timeout = plan.confirm_ms != 0;
        if !has_confirm_timeout {
            return None;
        }
        let former = match &self.confirmation {
            // Keep the rollback target, because the active plan is itself unconfirmed.
            Some(Confirmation::Pending { former, .. }) => former.clone(),
            // Rolling back the first plan leaves an unsigned empty plan, which would fail verification after a restart.
            _ => self.active_bundle().filter(|bundle| bundle.schedule != PlanSchedule::default()),
        };
        Some(Confirmation::Pending { until: now() + i64::from(plan.confirm_ms), former })
    }

    /// Whether the plan was rolled back and must not be retried.
    ///
    /// This includes any other plan with the same policies. The operator generates one when the rolled-back plan has made
    /// a backend fail its health checks. Applying such plans would cut the node off repeatedly.
    pub(super) fn was_rolled_back(&self, offered: &HashedPlan) -> bool {
        let Some(confirmation) = &self.confirmation else { return false };
        let policies = policies_of(&offered.plan);
        let is_same_plan = confirmation.rolled_back().is_some_and(|(_, hash)| hash == offered.hash);
        let has_same_policies = confirmation.rolled_back_policies() == Some(policies);
        is_same_plan || (has_same_policies && policies_of(&self.applied.plan) != policies)
    }

    /// Clears the rollback state once the operator no longer wants the rolled-back plan.
    pub(super) fn forget_rollback(&mut self) {
        if self.confirmation.as_ref().is_some_and(|confirmation| confirmation.rolled_back().is_some()) {
            self.set_confirmation(None);
        }
    }

    /// Returns the time at which the confirm timeout expires.
    pub(super) fn confirm_deadline(&mut self) -> Option<Instant> {
        let until = self.confirmation.as_ref()?.until()?;
        let timeout_ms = self.confirm_timeout_ms();
        Some(self.confirm_timer.ends(until, timeout_ms, now(), Instant::now()))
    }

    /// Returns how long the agent waits for a heartbeat.
    fn confirm_timeout_ms(&self) -> i64 {
        i64::from(match &self.confirmation {
            Some(Confirmation::RolledBack { undone, .. }) => undone.schedule.first().plan.confirm_ms,
            // The first plan's timeout applies even after a successor has replaced it.
            _ => self.applied.schedule.first().plan.confirm_ms,
        })
    }

    /// Handles a heartbeat that arrived at `at`.
    pub(super) async fn on_heartbeat(&mut self, at: Instant) -> anyhow::Result<()> {
        if at < self.settled_at {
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
                self.note_unsaved_plan().await?;
                self.forget_shards().await?;
            }
            Some(Confirmation::RolledBack { undone, .. }) => {
                let epoch = undone.plan.epoch;
                let hash = undone.plan.hash;
                let policies = policies_of(&undone.schedule.first().plan);
                self.set_confirmation(Some(Confirmation::Rejected { epoch, hash, policies }));
            }
            Some(Confirmation::Rejected { .. }) | None => return Ok(()),
        }
        self.publish().await;
        Ok(())
    }

    /// Rolls back to the previous plan. Reapplies the newest plan if a rollback has not restored contact with the operator.
    pub(super) async fn on_confirm_timeout(&mut self) -> anyhow::Result<()> {
        let timeout_ms = self.confirm_timeout_ms();
        match (self.confirmation.take(), self.active_bundle()) {
            (Some(Confirmation::Pending { former, .. }), Some(undone)) => {
                tracing::error!(
                    epoch = %undone.plan.epoch, hash = %undone.plan.hash,
                    "lost contact with the operator after applying this plan; rolling back to the previous plan"
                );
                let confirmation =
                    Confirmation::RolledBack { until: now() + timeout_ms, undone: undone.clone() };
                let is_rolled_back = self.switch_to(former.as_ref(), &undone, Some(confirmation)).await?;
                if !is_rolled_back {
                    // The agent tries the rollback again after another timeout.
                    let until = now() + timeout_ms;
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

    /// Applies `target`, or an empty plan if there is none. Returns true if that plan is now active.
    async fn switch_to(
        &mut self,
        target: Option<&PlanBundle>,
        newest: &PlanBundle,
        confirmation: Option<Confirmation>,
    ) -> anyhow::Result<bool> {
        let (provenance, schedule, manifests) = match target {
            Some(target) => (target.provenance(), target.schedule.clone().at(now()), target.sets.clone()),
            // There is no previous plan. The stored empty plan has no valid signature, so a restarted agent requests a plan.
            None => (newest.provenance(), PlanSchedule::default(), Manifests::new()),
        };
        let wanted = DesiredPlan::new(schedule, manifests);
        let hash = wanted.hash();
        self.complete_facts(&wanted.schedule.current().plan).await;
        self.apply(provenance, wanted, confirmation).await?;
        let is_active = self.applied.hash() == Some(hash);
        if is_active {
            self.report_rollback();
        }
        Ok(is_active)
    }

    /// Marks the rolled-back plan, if any, as rejected for the next report.
    pub(super) fn report_rollback(&mut self) {
        if let Some((epoch, hash)) = self.confirmation.as_ref().and_then(Confirmation::rolled_back) {
            self.reject_unconfirmed(epoch, hash);
        }
    }

    pub(super) fn reject_unconfirmed(&mut self, epoch: Epoch, hash: Hash) {
        self.applied.reject(RejectedPlan { epoch, hash, sets: Vec::new(), failure: not_confirmed().into() });
    }

    /// Deletes the shards that no plan may still need.
    pub(super) async fn forget_shards(&self) -> anyhow::Result<()> {
        let mut used: BTreeSet<Hash> = manifests::shards(&self.applied.manifests);
        if let Some(other) = self.confirmation.as_ref().and_then(Confirmation::other) {
            used.extend(manifests::shards(&other.sets));
        }
        let shard_store = self.shards.clone();
        Ok(spawn_blocking(move || shard_store.retain(used)).await?)
    }

    fn active_bundle(&self) -> Option<PlanBundle> {
        let provenance = self.applied.provenance.as_ref()?;
        Some(PlanBundle::new(provenance, &self.applied.schedule, &self.applied.manifests))
    }

    fn set_confirmation(&mut self, confirmation: Option<Confirmation>) {
        if let Err(error) = self.store.update(|update| persist(confirmation.as_ref(), update)) {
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
    fn wall_clock_changes_do_not_move_the_confirm_deadline() {
        let (mut silence, begun) = (ConfirmTimer::default(), Instant::now());
        let ends = silence.ends(30_000, 30_000, 0, begun);
        assert_eq!(ends, begun + Duration::from_secs(30));
        for now in [-HOUR, HOUR] {
            assert_eq!(silence.ends(30_000, 30_000, now, begun + Duration::from_secs(5)), ends);
        }
        // A new deadline restarts the timer. A stored deadline is capped if the clock was set back.
        let next = begun + Duration::from_secs(60);
        assert_eq!(silence.ends(90_000, 30_000, 60_000, next), next + Duration::from_secs(30));
        let read = ConfirmTimer::default().ends(30_000, 30_000, -HOUR, begun);
        assert_eq!(read, begun + Duration::from_secs(30));
        let late = ConfirmTimer::default().ends(30_000, 30_000, HOUR, begun);
        assert_eq!(late, begun + Duration::from_secs(10), "the deadline passed while no agent ran");
    }
}
