//! Decides when a node reads conntrack, and what follows from its contents.

mod comparison;
mod slots;

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use sluice_plan::NodePlan;

use crate::assessment::Assessment;
pub use comparison::{Comparison, Edits, Purpose, Records, Scan, Scanned};
pub use slots::ActiveSlot;
pub(crate) use slots::Idle;

const RECORD_INTERVAL: Duration = Duration::from_secs(5);
const IDLE_INTERVAL: Duration = Duration::from_secs(10);
/// The pause after a scan is at least this multiple of its CPU time, which limits scans to 2% of a core.
const BACKOFF_FACTOR: u32 = 50;

pub(crate) struct Scanner {
    /// Each is `None` while its scan runs.
    records_due: Option<Instant>,
    idle_due: Option<Instant>,
    /// The backends that were silent at the last poll.
    silent: BTreeSet<IpAddr>,
    /// The records that conntrack lacked in the last scan.
    untracked: BTreeSet<u64>,
    pub idle: Idle,
}

impl Scanner {
    pub fn new(now: Instant) -> Scanner {
        let (silent, untracked, idle) = Default::default();
        Scanner { records_due: Some(now + RECORD_INTERVAL), idle_due: Some(now), silent, untracked, idle }
    }

    pub fn next_timeout(&self) -> Option<Instant> {
        self.records_due.into_iter().chain(self.idle_due).min()
    }

    /// Returns a scan that is due. The records are due at once if another backend has become silent.
    pub fn poll(&mut self, plan: &Arc<NodePlan>, states: &Arc<Assessment>, now: Instant) -> Option<Scan> {
        if let Some(due) = self.records_due {
            let silent = states.values().flat_map(|state| state.silent.clone()).collect();
            if !std::mem::replace(&mut self.silent, silent).is_superset(&self.silent) || due <= now {
                self.records_due = None;
                return Some(Scan::new(Purpose::Records, plan, states, std::mem::take(&mut self.untracked)));
            }
        }
        self.idle_due
            .take_if(|due| *due <= now)
            .map(|_| Scan::new(Purpose::Idle, plan, states, BTreeSet::new()))
    }

    pub fn finish(&mut self, scanned: Scanned, cpu_time: Duration, now: Instant) {
        let after = |interval: Duration| Some(now + interval.max(cpu_time * BACKOFF_FACTOR));
        match scanned.purpose {
            Purpose::Records => {
                (self.untracked, self.records_due) = (scanned.untracked, after(RECORD_INTERVAL))
            }
            Purpose::Idle => (self.idle, self.idle_due) = (scanned.idle, after(IDLE_INTERVAL)),
            Purpose::Exit => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::assessment::BalancerState;
    use crate::fixtures::{BACKEND, ip};

    #[test]
    fn a_backend_that_stops_answering_again_starts_another_scan() {
        let now = Instant::now();
        let mut scanner = Scanner { silent: [ip(BACKEND)].into(), idle_due: None, ..Scanner::new(now) };
        for (silent, expected) in [(vec![ip(BACKEND)], false), (vec![], false), (vec![ip(BACKEND)], true)] {
            let states = Arc::new([(String::new(), BalancerState { silent, ..Default::default() })].into());
            assert_eq!(scanner.poll(&Arc::default(), &states, now).is_some(), expected);
        }
    }
}
