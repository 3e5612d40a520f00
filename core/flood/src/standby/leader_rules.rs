//! Tells a node without a leader whether to keep the rules of mitigations beyond their deadline.

use super::node::{Node, NodeSample, Treatment};
use super::trickle::Trickle;
use crate::detect::{Interval, Meter, Rate};
use crate::tuning::TUNING;

/// The rules stay while their flood pauses for at most this long.
const MAX_PAUSE_MS: i64 = 5_000;

/// Follows the flood of all of the node's mitigations together, because they share their deadline.
#[derive(Default)]
pub struct LeaderRules {
    dropped: Meter,
    flooded_at: Option<i64>,
    trickle: Trickle,
}

impl LeaderRules {
    /// Takes the samples of the last `elapsed_ms`. Returns true if the rules drop a flood, and the node does not want it.
    pub fn tick(
        &mut self,
        samples: &[NodeSample],
        node: &dyn Node,
        threshold: Rate,
        elapsed_ms: i64,
        now: i64,
    ) -> bool {
        let samples_with = |treatment| samples.iter().filter(move |sample| sample.treatment == treatment);
        let interval = Interval::of(elapsed_ms);
        let mut load = 0.0;
        for sample in samples_with(Treatment::DroppedByMitigation) {
            self.dropped.add(sample.rate.into(), sample.captured.length);
            load += sample.load(threshold);
        }
        self.dropped.tick(interval);
        // Between two pulses only clients meet the rules, so their samples say nothing about the flood.
        let is_flooded = load > TUNING.release_share * interval.seconds;
        if is_flooded {
            let was_answered = false;
            for sample in samples_with(Treatment::Trickled) {
                self.trickle.add(sample, was_answered, now);
            }
        }
        self.trickle.poll(node, now);
        if self.dropped.rate.exceeds(threshold.scaled(TUNING.release_share)) {
            self.flooded_at = Some(now);
        }
        self.flooded_at.is_some_and(|flooded_at| now - flooded_at <= MAX_PAUSE_MS)
            && !self.trickle.is_accepted()
    }
}
