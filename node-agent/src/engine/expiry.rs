//! Switches to the next precompiled plan when a filter expires, and removes the expired entries of address sets.
//!
//! Both follow this node's clock and need no connection to the operator.

use std::sync::Arc;
use std::time::Duration;

use sluice_plan::NodePlan;
use tokio::time::Instant;

use super::{Engine, FACTS_INTERVAL};
use crate::engine::apply::DesiredPlan;
use crate::plan::manifests::Manifests;
use crate::plan::schedule::now;
use crate::plan::timetables;

/// The agent detects a change of the wall clock within this time.
const CLOCK_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The time at which the next entry of these sets expires, in Unix milliseconds.
#[derive(Default)]
pub(super) struct EntryExpiry {
    manifests: Arc<Manifests>,
    at: Option<i64>,
}

impl Engine {
    /// Returns when a filter or an entry expires, or when to read the clock again.
    pub(super) fn next_expiry(&mut self) -> Option<Instant> {
        let have_sets_changed = !Arc::ptr_eq(&self.entry_expiry.manifests, &self.applied.manifests);
        if have_sets_changed {
            self.update_entry_expiry(i64::MIN);
        }
        let next = self.applied.schedule.next_switch().into_iter().chain(self.entry_expiry.at).min()?;
        let left_ms = next.saturating_sub(now()).max(0);
        let left = Duration::from_millis(left_ms.unsigned_abs()).min(CLOCK_CHECK_INTERVAL);
        Some((Instant::now() + left).max(self.expiry_retry_at))
    }

    pub(super) async fn on_expiry(&mut self, are_mitigations_needed: bool) -> anyhow::Result<()> {
        self.switch_plan(are_mitigations_needed).await?;
        let now = now();
        if self.entry_expiry.at.is_some_and(|at| at <= now) {
            // Applying the plan again rebuilds its sets. A failure leaves the plan degraded, and is retried as such.
            self.verify().await?;
            self.update_entry_expiry(now);
        }
        Ok(())
    }

    /// Records the first expiry of an entry that is later than `after`, in Unix milliseconds.
    fn update_entry_expiry(&mut self, after: i64) {
        let manifests = self.applied.manifests.clone();
        self.entry_expiry =
            EntryExpiry { at: timetables::next_expiry(&self.store, &manifests, after), manifests };
    }

    /// Activates the successor that is due, if there is one. Mitigations that still drop a flood outlast their deadline,
    /// unless another filter expires too.
    async fn switch_plan(&mut self, are_mitigations_needed: bool) -> anyhow::Result<()> {
        let schedule = self.applied.schedule.clone().at(now());
        let Some(provenance) = self.applied.provenance.clone() else { return Ok(()) };
        let switches = schedule.switches();
        if switches == self.applied.schedule.switches() {
            return Ok(());
        }

        // Only the filters of mitigations spare flows.
        let ordinary_filters =
            |plan: &NodePlan| plan.filters.parts.iter().filter(|part| !part.spares_flows).count();
        if are_mitigations_needed
            && ordinary_filters(&schedule.current().plan) == ordinary_filters(&self.applied.plan)
        {
            self.expiry_retry_at = Instant::now() + CLOCK_CHECK_INTERVAL;
            return Ok(());
        }

        let hash = schedule.current().hash;
        tracing::info!(%hash, "a filter has expired; switching to the next plan");
        let wanted = DesiredPlan::with_all_manifests(schedule, self.applied.manifests.clone());
        self.complete_facts(&wanted.schedule.current().plan).await;
        self.apply(provenance, wanted, self.confirmation.clone()).await?;
        let has_switched = self.applied.schedule.switches() == switches;
        if !has_switched {
            self.expiry_retry_at = Instant::now() + FACTS_INTERVAL;
        }
        self.report_rollback();
        self.publish().await;
        Ok(())
    }
}
