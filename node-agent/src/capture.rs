//! Runs the packet capture that the operator leases to this node, and sends its packets.
//!
//! The task reads the kernel's ring itself, so packets keep flowing while the datapath thread loads a plan.

mod messages;
mod run;

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use sluice_datapath::Capture;
use sluice_proto::v1::{CaptureBatch, CaptureLease};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, MissedTickBehavior, interval};

use crate::datapath_thread::DatapathHandle;
use run::Run;

/// The time between two batches.
const READ_INTERVAL: Duration = Duration::from_millis(25);
/// The longest lease that the agent accepts.
const MAX_LEASE: Duration = Duration::from_secs(60);

pub struct Capturer {
    pub leases: watch::Receiver<CaptureLease>,
    pub batches: mpsc::Sender<CaptureBatch>,
    /// Makes the engine apply the plan again, which adds or removes the capture's code.
    pub reapply: mpsc::Sender<oneshot::Sender<()>>,
}

impl Capturer {
    /// Runs until the client ends.
    ///
    /// # Errors
    /// The datapath thread has stopped.
    pub async fn run(mut self, datapath: DatapathHandle) -> anyhow::Result<()> {
        let mut ticks = interval(READ_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut running = None::<Run>;
        loop {
            tokio::select! {
                biased;
                changed = self.leases.changed() => {
                    if changed.is_err() {
                        return Ok(());
                    }
                    let lease = self.leases.borrow_and_update().clone();
                    running = self.follow(&datapath, running, lease).await?;
                }
                _ = ticks.tick(), if running.is_some() => {
                    if running.as_ref().is_some_and(Run::has_expired) {
                        running = None;
                        tracing::info!("the capture has ended, because the operator did not renew it");
                        self.switch(&datapath, None).await?;
                    }
                    // If the queue is full, the packets stay in the ring. The kernel counts those that overflow the ring.
                    if let Some(run) = &mut running
                        && let Ok(permit) = self.batches.try_reserve()
                        && let Some(batch) = run.next_batch(Instant::now())
                    {
                        permit.send(batch);
                    }
                }
            }
        }
    }

    /// Starts, renews or ends a capture, and returns the one that runs now.
    async fn follow(
        &self,
        datapath: &DatapathHandle,
        running: Option<Run>,
        lease: CaptureLease,
    ) -> anyhow::Result<Option<Run>> {
        let duration = Duration::from_millis(lease.for_ms.into()).min(MAX_LEASE);
        match running {
            None if duration.is_zero() => Ok(None),
            Some(_) if duration.is_zero() => {
                tracing::info!("the capture has ended");
                self.switch(datapath, None).await?;
                Ok(None)
            }
            Some(mut run) if run.id() == lease.id => {
                run.renew(duration);
                Ok(Some(run))
            }
            _ => {
                tracing::info!(id = lease.id, "starting a capture");
                let mut run = Run::new(lease);
                run.renew(duration);
                self.switch(datapath, run.capture()).await?;
                Ok(Some(run))
            }
        }
    }

    /// Replaces or removes the capture, and waits until the engine has reloaded the programs.
    async fn switch(&self, datapath: &DatapathHandle, capture: Option<Arc<Capture>>) -> anyhow::Result<()> {
        if let Err(error) = datapath.call(move |datapath| datapath.set_capture(capture)).await? {
            tracing::warn!(%error, "cannot stop the previous capture");
        }
        let (done, applied) = oneshot::channel();
        self.reapply.send(done).await.ok().context("the engine has stopped")?;
        applied.await.context("the engine has stopped")
    }
}
