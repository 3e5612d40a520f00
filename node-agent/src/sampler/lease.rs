//! Follows the operator's lease on traffic samples, and adds the flow sampler to the programs for its duration.

use std::time::Duration;

use anyhow::Context;
use sluice_proto::v1::SampleRequest;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, sleep_until};

use crate::datapath_thread::DatapathHandle;
use crate::watched::send_if_changed;

/// The longest lease that the agent accepts.
const MAX_LEASE: Duration = Duration::from_secs(60);
/// The programs keep the idle sampler for this long, so that a script that runs `top` in a loop does not reload them each time.
const LINGER: Duration = Duration::from_secs(30);

pub struct TrafficLease {
    pub requests: watch::Receiver<SampleRequest>,
    /// Makes the engine apply the plan again.
    pub reapply: mpsc::Sender<oneshot::Sender<()>>,
    /// True while the lease runs and the programs are ready.
    pub is_watched: watch::Sender<bool>,
}

impl TrafficLease {
    /// Runs until the client ends.
    ///
    /// # Errors
    /// The datapath thread or the engine has stopped.
    pub async fn run(mut self, datapath: DatapathHandle) -> anyhow::Result<()> {
        // The deadline is first the lease's expiry, and then the end of the linger period.
        let mut deadline = Instant::now();
        let mut is_loaded = false;
        loop {
            let lease = tokio::select! {
                changed = self.requests.changed() => {
                    let Ok(()) = changed else { return Ok(()) };
                    let SampleRequest { for_ms, traffic, .. } = *self.requests.borrow_and_update();
                    if traffic {
                        Duration::from_millis(for_ms.into()).min(MAX_LEASE)
                    } else {
                        Duration::ZERO
                    }
                }
                () = sleep_until(deadline), if is_loaded => Duration::ZERO,
            };

            let is_leased = !lease.is_zero();
            let was_leased = *self.is_watched.borrow();
            let has_lingered = !was_leased && deadline <= Instant::now();
            let must_load = is_leased && !is_loaded;
            let must_unload = !is_leased && is_loaded && has_lingered;
            if must_load || must_unload {
                self.reload_programs(&datapath, is_leased).await?;
                is_loaded = is_leased;
            }

            send_if_changed(&self.is_watched, is_leased);
            if is_leased {
                deadline = Instant::now() + lease;
            } else if was_leased {
                deadline = Instant::now() + LINGER;
            }
        }
    }

    async fn reload_programs(&self, datapath: &DatapathHandle, with_sampler: bool) -> anyhow::Result<()> {
        datapath.call(move |datapath| datapath.set_traffic_watched(with_sampler)).await?;
        let (done, applied) = oneshot::channel();
        self.reapply.send(done).await.ok().context("the engine has stopped")?;
        applied.await.context("the engine has stopped")
    }
}
