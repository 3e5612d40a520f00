//! Collects samples of dropped packets while the operator requests them.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use sluice_datapath::{Dropped, DroppedPacket};
use sluice_proto::v1::{DropSample, SampleBatch, SampleRequest};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, MissedTickBehavior, interval};

use crate::datapath_thread::DatapathHandle;

/// The interval between reads of the kernel's ring. At this interval, the ring can take a few thousand packets per second.
const EVERY: Duration = Duration::from_millis(100);
/// The limit on the sampling duration that the operator can request.
const LONGEST: Duration = Duration::from_secs(60);

/// Runs until the request channel closes.
///
/// # Errors
/// The data plane's thread has exited.
pub async fn follow(
    kernel: DatapathHandle,
    mut requests: watch::Receiver<SampleRequest>,
    batches: mpsc::Sender<SampleBatch>,
) -> anyhow::Result<()> {
    let mut look = interval(EVERY);
    look.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut until = None::<Instant>;
    // Counts carried over from batches that did not fit into the stream's queue.
    let (mut lost, mut suppressed) = (0, 0);
    loop {
        tokio::select! {
            changed = requests.changed() => {
                if changed.is_err() {
                    return Ok(());
                }
                let for_ms = requests.borrow_and_update().for_ms;
                let how_long = Duration::from_millis(for_ms.into()).min(LONGEST);
                until = switch(&kernel, how_long).await?;
            }
            _ = look.tick(), if until.is_some() => {
                if let Some(mut batch) = take(&kernel).await? {
                    let wants_audited = requests.borrow().audited;
                    batch.samples.retain(|sample| wants_audited || !sample.audited);
                    batch.lost += lost;
                    batch.suppressed += suppressed;
                    (lost, suppressed) = match batches.try_send(batch) {
                        Ok(()) => (0, 0),
                        Err(error) => {
                            let batch = error.into_inner();
                            (batch.lost + batch.samples.len() as u64, batch.suppressed)
                        }
                    };
                }
                if until.is_some_and(|until| until < Instant::now()) {
                    until = switch(&kernel, Duration::ZERO).await?;
                }
            }
        }
    }
}

/// Starts, extends or stops sampling. Returns the time at which it expires, or `None` if it is off.
async fn switch(kernel: &DatapathHandle, how_long: Duration) -> anyhow::Result<Option<Instant>> {
    let until = Instant::now() + how_long;
    match kernel.call(move |datapath| datapath.sample_drops(how_long)).await? {
        Ok(()) => Ok((!how_long.is_zero()).then_some(until)),
        Err(error) => {
            tracing::warn!(%error, "cannot sample dropped packets");
            Ok(None)
        }
    }
}

async fn take(kernel: &DatapathHandle) -> anyhow::Result<Option<SampleBatch>> {
    match kernel.call(|datapath| datapath.dropped()).await? {
        Ok(dropped) => Ok((dropped != Dropped::default()).then(|| batch(dropped))),
        Err(error) => {
            tracing::warn!(%error, "cannot read the samples of dropped packets");
            Ok(None)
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
    let stage = match owner.name.as_str() {
        _ if by_balancer => "LoadBalancer",
        "_default" => "Default",
        "_malformed" => "Malformed",
        _ => "Filter",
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
