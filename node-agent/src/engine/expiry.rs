//! Switches to the next precompiled plan when a filter expires.
//!
//! The switch follows this node's clock and needs no connection to the operator.

use std::time::Duration;

use tokio::time::Instant;

use super::{Engine, FACTS_EVERY};
use crate::engine::apply::DesiredPlan;
use crate::plan::schedule::now;

/// A clock that is set meanwhile is asked again within this.
const CLOCK_CHECK_INTERVAL: Duration = Duration::from_secs(1);

impl Engine {
    /// When it is time for the next successor, or to ask the clock again.
    pub(super) fn next_expiry(&self) -> Option<Instant> {
        let left = self.applied.schedule.next_switch()?.saturating_sub(now()).max(0);
        let left = Duration::from_millis(left.unsigned_abs()).min(CLOCK_CHECK_INTERVAL);
        Some((Instant::now() + left).max(self.expiry_retry_at))
    }

    /// Puts the successor in force whose moment has come.
    pub(super) async fn on_expiry(&mut self) -> anyhow::Result<()> {
        let schedule = self.applied.schedule.clone().at(now());
        let Some(provenance) = self.applied.provenance.clone() else { return Ok(()) };
        let (turns, hash) = (schedule.switches(), schedule.current().hash);
        if turns == self.applied.schedule.switches() {
            return Ok(());
        }
        tracing::info!(%hash, "a filter has expired; switching to the next plan");
        let wanted = DesiredPlan::of(schedule, self.applied.manifests.clone());
        self.apply(provenance, wanted, self.confirmation.clone()).await?;
        if self.applied.schedule.switches() != turns {
            self.expiry_retry_at = Instant::now() + FACTS_EVERY;
        }
        self.report_rollback();
        self.publish().await;
        Ok(())
    }
}
