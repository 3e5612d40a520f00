//! Decides when the reconciler plans and when it reads the next edit, so that bursts share a plan and no event starves.

use std::future::pending;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

use crate::clock;

/// Changes within this time are combined into one plan.
const PLAN_DEBOUNCE: Duration = Duration::from_millis(5);
/// Joining nodes wait this multiple of the last plan's duration, so that a whole fleet joins in a few plans.
const JOIN_BACKOFF_FACTOR: u32 = 3;
/// Joining nodes also wait at least this long per connected node, because every stream checks each new epoch for changes.
const JOIN_DELAY_PER_NODE: Duration = Duration::from_micros(20);
/// After a plan, edits wait for this fraction of its duration, so that a stream of them leaves time for agent events.
const EDIT_PAUSE_DIVISOR: u32 = 4;

pub struct Schedule {
    /// `None` while no plan is pending.
    plan_at: Option<Instant>,
    /// The earliest time at which a joining node triggers a plan.
    join_not_before: Instant,
    /// The earliest time at which the next edit is read.
    edit_not_before: Instant,
}

impl Schedule {
    pub fn new() -> Schedule {
        let now = Instant::now();
        Schedule { plan_at: None, join_not_before: now, edit_not_before: now }
    }

    pub fn plan_now(&mut self) {
        self.plan_at = Some(Instant::now());
    }

    /// Schedules a plan, unless an earlier one is pending.
    pub fn request_plan(&mut self, is_for_join: bool) {
        let mut due = Instant::now() + PLAN_DEBOUNCE;
        if is_for_join {
            due = due.max(self.join_not_before);
        }
        if self.plan_at.is_none_or(|pending_at| due < pending_at) {
            self.plan_at = Some(due);
        }
    }

    pub fn has_pending_plan(&self) -> bool {
        self.plan_at.is_some()
    }

    /// Never completes if no plan is pending.
    pub async fn plan_is_due(&self) {
        match self.plan_at {
            Some(at) => sleep_until(at).await,
            None => pending().await,
        }
    }

    pub fn clear_plan(&mut self) {
        self.plan_at = None;
    }

    /// Waits for the end of the pause, and then for a change of the source.
    pub async fn next_edit<T>(&self, source: &mut watch::Receiver<T>) -> Result<(), watch::error::RecvError> {
        if Instant::now() < self.edit_not_before {
            sleep_until(self.edit_not_before).await;
        }
        source.changed().await
    }

    /// The pause lasts as long as the edit took, and at least as long as the debounce if the edit needs a plan.
    pub fn pause_edits_after_edit(&mut self, edit_took: Duration, needs_plan: bool) {
        let pause = if needs_plan { edit_took.max(PLAN_DEBOUNCE) } else { edit_took };
        self.edit_not_before = Instant::now() + pause;
    }

    pub fn pause_edits_after_plan(&mut self, plan_took: Duration) {
        self.edit_not_before = Instant::now() + plan_took / EDIT_PAUSE_DIVISOR;
    }

    pub fn pause_joins_after_plan(&mut self, plan_took: Duration, connected_nodes: u32) {
        let pause = (plan_took * JOIN_BACKOFF_FACTOR).max(JOIN_DELAY_PER_NODE * connected_nodes);
        self.join_not_before = Instant::now() + pause;
    }
}

/// Sleeps until a time in Unix milliseconds. Never completes for `None`.
pub async fn sleep_until_wall_time(at: Option<i64>) {
    match at {
        Some(at) => sleep_until(instant_in(at - clock::now())).await,
        None => pending().await,
    }
}

/// Returns the instant after this time, or the present if the time is negative.
pub fn instant_in(milliseconds: i64) -> Instant {
    Instant::now() + Duration::from_millis(milliseconds.max(0).unsigned_abs())
}
