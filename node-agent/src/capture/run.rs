//! One capture on this node: its lease, and the batches that report on it.

use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use sluice_datapath::{Capture, CaptureLosses, CapturedPackets};
use sluice_proto::v1::{CaptureBatch, CaptureCoverage, CaptureLease};
use tokio::time::Instant;

use super::messages;

/// The size at which a batch is full. Reports and heartbeats wait behind a few batches at most.
const BATCH_BYTES: usize = 256 << 10;
/// A batch is sent this often even if nothing has changed, so that the operator detects lost batches.
const REPEAT_INTERVAL: Duration = Duration::from_secs(2);

pub struct Run {
    id: u64,
    /// Distinguishes this run from an earlier one of the same capture.
    started_unix_nanos: u64,
    /// The error says why the capture could not start or continue.
    capture: Result<Arc<Capture>, String>,
    expires_at: Instant,
    sent_packets: u64,
    losses: CaptureLosses,
    coverage: CaptureCoverage,
    repeat_at: Instant,
}

impl Run {
    pub fn new(lease: CaptureLease) -> Run {
        let capture = messages::options(lease.options.unwrap_or_default()).and_then(Capture::new);
        Run {
            id: lease.id,
            started_unix_nanos: UNIX_EPOCH.elapsed().map_or(0, |since| since.as_nanos() as u64),
            capture: capture.map(Arc::new).inspect_err(|problem| tracing::warn!(problem, "cannot capture")),
            expires_at: Instant::now(),
            sent_packets: 0,
            losses: CaptureLosses::default(),
            coverage: CaptureCoverage::default(),
            repeat_at: Instant::now(),
        }
    }

    pub fn id(&self) -> u64 {
        self.id
    }

    pub fn capture(&self) -> Option<Arc<Capture>> {
        self.capture.as_ref().ok().cloned()
    }

    pub fn renew(&mut self, duration: Duration) {
        self.expires_at = Instant::now() + duration;
        if let Some(capture) = self.capture()
            && let Err(error) = capture.run_for(duration)
        {
            self.capture = Err(error.to_string());
        }
    }

    pub fn has_expired(&self) -> bool {
        self.expires_at <= Instant::now()
    }

    /// Returns `None` if there is nothing to report.
    pub fn next_batch(&mut self, now: Instant) -> Option<CaptureBatch> {
        let (captured, losses, coverage) = self.read().unwrap_or_else(|problem| {
            (CapturedPackets::default(), self.losses, CaptureCoverage { interfaces: Vec::new(), problem })
        });
        let reports_coverage = coverage != self.coverage || now >= self.repeat_at;
        if !reports_coverage && captured.packets.is_empty() && losses == self.losses {
            return None;
        }
        let batch = CaptureBatch {
            id: self.id,
            run: self.started_unix_nanos,
            sent_before: self.sent_packets,
            lost: losses.lost,
            suppressed: losses.suppressed,
            coverage: reports_coverage.then(|| coverage.clone()),
            origins: captured.origins.into_iter().map(messages::origin).collect(),
            packets: captured.packets.into_iter().map(messages::packet).collect(),
        };
        if reports_coverage {
            self.repeat_at = now + REPEAT_INTERVAL;
        }
        self.sent_packets += batch.packets.len() as u64;
        self.losses = losses;
        self.coverage = coverage;
        Some(batch)
    }

    fn read(&self) -> Result<(CapturedPackets, CaptureLosses, CaptureCoverage), String> {
        let capture = self.capture.clone()?;
        let losses = capture.losses().map_err(|error| error.to_string())?;
        let captured = capture.take(BATCH_BYTES).map_err(|error| error.to_string())?;
        Ok((captured, losses, messages::coverage(capture.coverage())))
    }
}

#[cfg(test)]
mod tests {
    use sluice_proto::v1::CaptureOptions;

    use super::*;

    #[test]
    fn invalid_options_are_reported_and_the_report_is_repeated() {
        let valid = CaptureOptions { snap_length: 100, rate: 10, ..CaptureOptions::default() };
        for (options, problem) in [
            (CaptureOptions { program: vec![0xff; 3], ..valid.clone() }, "cannot be decoded"),
            // A program without instructions.
            (CaptureOptions { program: vec![0], ..valid.clone() }, "ends without a result"),
            (CaptureOptions { verdicts: vec![9], ..valid.clone() }, "verdict 9 is unknown"),
            (CaptureOptions { rate: 0, ..valid.clone() }, "the rate 0 is not between"),
            (CaptureOptions { snap_length: 1 << 20, ..valid }, "the snap length 1048576 is not between"),
        ] {
            let mut run = Run::new(CaptureLease { id: 7, for_ms: 1000, options: Some(options) });
            assert!(run.capture().is_none());
            let now = Instant::now();
            let batch = run.next_batch(now).unwrap();
            let reported = &batch.coverage.as_ref().unwrap().problem;
            assert!(batch.id == 7 && reported.contains(problem), "{batch:?}");
            assert_eq!(run.next_batch(now), None);
            assert_eq!(run.next_batch(now + REPEAT_INTERVAL), Some(batch));
        }
    }
}
