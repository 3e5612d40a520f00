//! Holds the samples of new flows until the node has had time to react.

use std::collections::VecDeque;
use std::ops::Range;

use super::node::NodeSample;
use super::rule::Rule;

/// One second in milliseconds. It is the interval of reports and of other work that need not be prompt.
pub(super) const SECOND: i64 = 1_000;

/// The time that the node gets for its reaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Wait {
    /// The kernel reacts at once.
    Kernel,
    /// Most handshakes are complete.
    Handshake,
    Application,
    SlowApplication,
}

impl Wait {
    pub const ALL: [Wait; 4] = [Wait::Kernel, Wait::Handshake, Wait::Application, Wait::SlowApplication];

    /// The times are a little below multiples of the agent's interval, so that jitter does not add another.
    pub const fn milliseconds(self) -> i64 {
        match self {
            Wait::Kernel => 30,
            Wait::Handshake => 130,
            Wait::Application => 480,
            Wait::SlowApplication => 1_980,
        }
    }
}

pub(super) struct Waiter {
    pub sample: NodeSample,
    /// The rule of the excess to which it adds if the node ignores it. `None` if the guard only learns from it.
    pub wide: Option<Rule>,
    /// For junk, the time at which its port had last sent before the sample arrived.
    pub sent_at: i64,
}

/// The samples of one interval.
pub(super) struct Batch {
    pub read_at: i64,
    /// The length of the interval.
    pub elapsed_ms: i64,
    pub waiters: Vec<Waiter>,
}

/// One queue for each [`Wait`]. The sampling budget bounds their lengths.
#[derive(Default)]
pub(super) struct Waiting([VecDeque<Batch>; Wait::ALL.len()]);

impl Waiting {
    /// Starts the batches of an interval. An empty batch still accounts for its time.
    pub fn begin(&mut self, elapsed_ms: i64, now: i64) {
        for queue in &mut self.0 {
            queue.push_back(Batch { read_at: now, elapsed_ms, waiters: Vec::new() });
        }
    }

    /// Adds a sample to the batch that was read at this time.
    pub fn add(&mut self, wait: Wait, read_at: i64, waiter: Waiter) {
        if let Some(batch) = self.0[wait as usize].iter_mut().rfind(|batch| batch.read_at == read_at) {
            batch.waiters.push(waiter);
        }
    }

    /// Yields the batches that were read within this time, and still wait.
    pub fn read_within(&self, wait: Wait, time: Range<i64>) -> impl Iterator<Item = &Batch> {
        self.0[wait as usize].iter().filter(move |batch| time.contains(&batch.read_at))
    }

    pub fn next_due(&mut self, wait: Wait, now: i64) -> Option<Batch> {
        self.0[wait as usize].pop_front_if(|batch| now - batch.read_at >= wait.milliseconds())
    }
}
