//! Publishes the fleet status to the rest of the operator, and limits how often it is rebuilt.

use std::sync::Arc;
use std::time::Duration;

use sluice_checkpoint::Risk;
use sluice_index::{Desired, Monotonic};
use tokio::sync::watch;
use tokio::time::Instant;

use super::schedule::instant_in;
use crate::clock::monotonic_now;
use crate::fleet_status::FleetStatus;
use crate::fleet_status::machines::MachineWarnings;

/// The minimum interval between two rebuilds of the fleet status.
const MIN_STATUS_INTERVAL: Duration = Duration::from_millis(5);
/// The next rebuild waits this multiple of the last one's duration, which limits rebuilds to about 10% of the time in any fleet.
const STATUS_BACKOFF_FACTOR: u32 = 10;
/// Without events, the status is rebuilt at its next deadline, and at least this often.
const MAX_STATUS_INTERVAL: Duration = Duration::from_secs(30);

pub struct StatusBoard {
    sender: watch::Sender<Arc<FleetStatus>>,
    /// The latest state of the source, even if it is unfit for planning.
    source: Arc<Desired>,
    checkpoint_risk: Option<Risk>,
    machine_warnings: MachineWarnings,
    published_at: Instant,
    /// The duration of the last rebuild.
    rebuild_took: Duration,
    /// The monotonic time at which the status next changes without an event.
    next_deadline: Option<Monotonic>,
}

impl StatusBoard {
    pub fn new(sender: watch::Sender<Arc<FleetStatus>>) -> StatusBoard {
        StatusBoard {
            sender,
            source: Arc::default(),
            checkpoint_risk: None,
            machine_warnings: MachineWarnings::default(),
            published_at: Instant::now(),
            rebuild_took: Duration::ZERO,
            next_deadline: None,
        }
    }

    pub fn current(&self) -> watch::Ref<'_, Arc<FleetStatus>> {
        self.sender.borrow()
    }

    pub fn set_source(&mut self, source: Arc<Desired>) {
        self.source = source;
    }

    pub fn set_checkpoint_risk(&mut self, risk: Option<Risk>) {
        self.checkpoint_risk = risk;
    }

    /// Adds the source, the checkpoint's risk and the warnings about whole machines, and publishes the status.
    pub fn publish(&mut self, mut status: FleetStatus) {
        status.checkpoint_risk = self.checkpoint_risk.clone();
        status.source = self.source.clone();
        self.machine_warnings.add_to(&mut status);
        self.sender.send_replace(Arc::new(status));
    }

    /// Ends the rebuild that started at `begun`.
    pub fn schedule_rebuild(&mut self, begun: Instant, next_deadline: Option<Monotonic>) {
        self.next_deadline = next_deadline;
        self.published_at = Instant::now();
        self.rebuild_took = self.published_at - begun;
    }

    pub fn was_published_since(&self, at: Instant) -> bool {
        self.published_at >= at
    }

    /// Returns the time of the next rebuild. `has_news` is true if an event has occurred since the last rebuild.
    pub fn next_rebuild(&self, has_news: bool) -> Instant {
        let earliest = self.published_at + MIN_STATUS_INTERVAL.max(self.rebuild_took * STATUS_BACKOFF_FACTOR);
        let latest = self.published_at + MAX_STATUS_INTERVAL;
        let wanted = match self.next_deadline {
            _ if has_news => earliest,
            Some(deadline) => earliest.max(instant_in(deadline - monotonic_now())),
            None => latest,
        };
        wanted.min(latest)
    }
}
