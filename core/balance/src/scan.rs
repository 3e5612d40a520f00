//! Decides when a node reads conntrack, and what follows from its contents.

mod comparison;
mod slots;

use std::sync::Arc;
use std::time::{Duration, Instant};

use sluice_plan::NodePlan;

use crate::assessment::Assessment;
use crate::rings::MAX_REPORT_AGE;
pub use comparison::{Comparison, Edits, Records, Scan, Scanned};
pub use slots::ActiveSlot;
pub(crate) use slots::Idle;

const INTERVAL: Duration = Duration::from_secs(5);
/// The pause after a scan is at least this multiple of its CPU time, which limits scans to 2% of a core.
const BACKOFF_FACTOR: u32 = 50;

pub(crate) struct Scanner {
    /// The earliest time for the next scan, and its time if the plan does not change. `None` while a scan runs.
    window: Option<[Instant; 2]>,
    /// The plan and the start of the latest scan.
    plan: Arc<NodePlan>,
    started: Instant,
    last: Scanned,
}

impl Scanner {
    pub fn new(now: Instant) -> Scanner {
        Scanner { window: Some([now; 2]), plan: Arc::default(), started: now, last: Scanned::default() }
    }

    pub fn idle(&self) -> &Idle {
        &self.last.idle
    }

    /// Whether a scan has found no connection of the load balancer, after the handshakes from before `time` had ended.
    pub fn was_vacant(&self, uid: &str, time: Instant) -> bool {
        self.window.is_some() && self.started >= time + INTERVAL && self.last.vacant.contains(uid)
    }

    /// Returns a scan that is due. A new plan may unsettle slots, whose connections cause searches until they have records.
    pub fn poll(&mut self, plan: &Arc<NodePlan>, states: &Arc<Assessment>, now: Instant) -> Option<Scan> {
        self.window.take_if(|[earliest, regular]| {
            now >= if Arc::ptr_eq(plan, &self.plan) { *regular } else { *earliest }
        })?;
        (self.plan, self.started) = (plan.clone(), now);
        Some(Scan {
            plan: plan.clone(),
            states: states.clone(),
            untracked: std::mem::take(&mut self.last.untracked),
        })
    }

    pub fn finish(&mut self, scanned: Scanned, cpu_time: Duration, now: Instant) {
        let pause = (cpu_time * BACKOFF_FACTOR).min(MAX_REPORT_AGE / 2);
        (self.last, self.window) = (scanned, Some([now + pause, now + pause.max(INTERVAL)]));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_plan_hastens_the_next_scan_and_an_expensive_scan_delays_it() {
        for (cpu_ms, has_new_plan, expected) in
            [(1, false, 5), (1, true, 1), (200, true, 10), (9_000, false, 60)]
        {
            let start = Instant::now();
            let mut scanner = Scanner::new(start);
            let plan = if has_new_plan { Arc::default() } else { scanner.plan.clone() };
            scanner.finish(Scanned::default(), Duration::from_millis(cpu_ms), start);
            let is_due = |second: &u64| {
                scanner.poll(&plan, &Arc::default(), start + Duration::from_secs(*second)).is_some()
            };
            assert_eq!((0..100).find(is_due), Some(expected));
        }
    }
}
