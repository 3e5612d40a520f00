//! Collects samples of dropped packets while the operator requests them, or always if the drop log is on.

use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use sluice_datapath::{Dropped, DroppedPacket};
use sluice_plan::NodePlan;
use sluice_proto::v1::{DropSample, SampleBatch, SampleRequest};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep};

use super::drop_log::DropLog;
use crate::datapath_thread::DatapathHandle;

/// The interval between reads of the kernel's ring. At this interval, the ring can take a few thousand packets per second.
const READ_INTERVAL: Duration = Duration::from_millis(100);
/// The limit on the sampling duration that the operator can request.
const MAX_REQUEST: Duration = Duration::from_secs(60);
/// The kernel stops sampling this long after the agent's last renewal, so it also stops if the agent dies.
const LEASE: Duration = Duration::from_secs(20);

pub struct DropSampler {
    kernel: DatapathHandle,
    plan: watch::Receiver<Arc<NodePlan>>,
    batches: mpsc::Sender<SampleBatch>,
    log: Option<DropLog>,
    /// The operator's request, with the time at which it expires.
    request: Option<(SampleRequest, Instant)>,
    /// The time of the next renewal. `None` while the kernel does not sample.
    renewal: Option<Instant>,
    /// The counts of the batches that did not fit into the stream's queue.
    unsent_lost: u64,
    unsent_suppressed: u64,
}

impl DropSampler {
    pub fn new(
        kernel: DatapathHandle,
        plan: watch::Receiver<Arc<NodePlan>>,
        batches: mpsc::Sender<SampleBatch>,
        logs_drops: bool,
    ) -> DropSampler {
        let log = logs_drops.then(|| DropLog::new(std::time::Instant::now()));
        DropSampler {
            kernel,
            plan,
            batches,
            log,
            request: None,
            renewal: None,
            unsent_lost: 0,
            unsent_suppressed: 0,
        }
    }

    /// Runs until the request channel closes.
    ///
    /// # Errors
    /// The data plane's thread has exited.
    pub async fn run(mut self, mut requests: watch::Receiver<SampleRequest>) -> anyhow::Result<()> {
        loop {
            self.renew_or_stop().await?;
            tokio::select! {
                changed = requests.changed() => {
                    if changed.is_err() {
                        return Ok(());
                    }
                    let request = *requests.borrow_and_update();
                    let duration = Duration::from_millis(request.for_ms.into()).min(MAX_REQUEST);
                    self.request = Some((request, Instant::now() + duration));
                }
                () = sleep(READ_INTERVAL), if self.renewal.is_some() => self.read().await?,
            }
        }
    }

    async fn renew_or_stop(&mut self) -> anyhow::Result<()> {
        let now = Instant::now();
        if self.request.is_some_and(|(_, expires)| expires <= now) {
            self.request = None;
        }
        let is_wanted = self.log.is_some() || self.request.is_some();
        if is_wanted && self.renewal.is_none_or(|renewal| renewal <= now) {
            self.renewal = Some(now + LEASE / 2);
            self.sample_for(LEASE).await?;
        } else if !is_wanted && self.renewal.is_some() {
            self.renewal = None;
            self.sample_for(Duration::ZERO).await?;
        }
        Ok(())
    }

    async fn sample_for(&self, duration: Duration) -> anyhow::Result<()> {
        if let Err(error) = self.kernel.call(move |datapath| datapath.sample_drops(duration)).await? {
            tracing::warn!(%error, "cannot sample dropped packets");
        }
        Ok(())
    }

    async fn read(&mut self) -> anyhow::Result<()> {
        let mut dropped = match self.kernel.call(|datapath| datapath.dropped()).await? {
            Ok(dropped) => dropped,
            Err(error) => {
                tracing::warn!(%error, "cannot read the samples of dropped packets");
                return Ok(());
            }
        };
        if let Some(log) = &mut self.log {
            let plan = self.plan.borrow().clone();
            log.write(&dropped.packets, &plan, std::time::Instant::now());
        }
        if let Some((request, _)) = self.request {
            dropped.packets.retain(|packet| request.audited || !packet.is_audited);
            self.send(dropped);
        }
        Ok(())
    }

    fn send(&mut self, mut dropped: Dropped) {
        if dropped == Dropped::default() {
            return;
        }
        dropped.lost += std::mem::take(&mut self.unsent_lost);
        dropped.suppressed += std::mem::take(&mut self.unsent_suppressed);
        if let Err(error) = self.batches.try_send(batch(dropped)) {
            let unsent = error.into_inner();
            self.unsent_lost = unsent.lost + unsent.samples.len() as u64;
            self.unsent_suppressed = unsent.suppressed;
        }
    }
}

fn batch(dropped: Dropped) -> SampleBatch {
    let Dropped { packets, lost, suppressed } = dropped;
    SampleBatch { samples: packets.into_iter().map(sample).collect(), lost, suppressed, traffic: None }
}

fn sample(packet: DroppedPacket) -> DropSample {
    let DroppedPacket { time, owner, by_balancer, is_audited, is_outgoing, interface, length, weight, bytes } =
        packet;
    let stage = if by_balancer {
        "LoadBalancer"
    } else {
        match owner.name.as_str() {
            "_default" => "Default",
            "_malformed" => "Malformed",
            _ => "Filter",
        }
    };
    DropSample {
        policy_uid: owner.policy,
        name: owner.name,
        stage: stage.to_owned(),
        interface,
        at: unix_nanos(time),
        length,
        packet: bytes,
        weight,
        audited: is_audited,
        outgoing: is_outgoing,
    }
}

fn unix_nanos(time: SystemTime) -> i64 {
    time.duration_since(UNIX_EPOCH).map_or(0, |since| i64::try_from(since.as_nanos()).unwrap_or(i64::MAX))
}
