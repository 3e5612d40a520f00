//! Collects a small share of the flow samples for users who watch the traffic.

use std::time::Duration;

use sluice_abi::SamplingRate;
use sluice_datapath::{FlowSample, FlowSamples, SampleVerdict};
use sluice_proto::v1::{TrafficBatch, TrafficSample};

use super::BATCH_DELAY;
use super::budget::Budget;

const SAMPLES_PER_SECOND: u32 = 50;
/// Much smaller than a protection's burst, because all nodes start sampling at the same time.
const BURST: f64 = 100.0;

pub struct TrafficBatcher {
    budget: Budget,
    samples: Vec<TrafficSample>,
    covered: Duration,
}

impl TrafficBatcher {
    pub fn new() -> TrafficBatcher {
        let mut budget = Budget::with_burst(BURST);
        budget.set_limit(SAMPLES_PER_SECOND);
        TrafficBatcher { budget, samples: Vec::new(), covered: Duration::ZERO }
    }

    /// Returns the N of 1:N that is enough for the watchers.
    pub fn rate(&self) -> u32 {
        self.budget.rate().one_in
    }

    /// Takes the samples of the last `elapsed`, and returns a batch if one is due. An empty batch shows that the node is idle.
    pub fn add(&mut self, flows: &FlowSamples, elapsed: Duration) -> Option<TrafficBatch> {
        let mut samples = flows.samples.clone();
        // Without the samples, the budget treats all verdicts alike.
        self.budget.observe(flows.packets, &[], elapsed);
        let every_packet = SamplingRate::uniform(1);
        self.budget.thin(&mut samples, every_packet);
        self.samples.extend(samples.into_iter().map(message));
        self.covered += elapsed;
        if self.covered < BATCH_DELAY {
            return None;
        }
        Some(TrafficBatch {
            samples: std::mem::take(&mut self.samples),
            covered_ms: std::mem::take(&mut self.covered).as_millis() as u32,
        })
    }
}

fn message(FlowSample { rate, verdict, owner, length, bytes, .. }: FlowSample) -> TrafficSample {
    let (policy_uid, name) = owner.map_or_default(|owner| (owner.policy, owner.name));
    let dropped = verdict == SampleVerdict::Drop;
    TrafficSample {
        weight: rate,
        length,
        packet: bytes,
        dropped,
        policy_uid,
        name,
        ..TrafficSample::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn thinning_a_protections_samples_keeps_the_estimate() {
        let sample = FlowSample {
            ifindex: 2,
            rate: 10,
            verdict: SampleVerdict::Pass,
            owner: None,
            length: 60,
            bytes: Vec::new(),
            flow: None,
            is_failsafe: false,
        };
        let flows = FlowSamples { samples: vec![sample; 100], lost: 0, packets: 1_000 };
        let mut batcher = TrafficBatcher::new();
        let batches: Vec<_> =
            (0..200).filter_map(|_| batcher.add(&flows, Duration::from_millis(50))).collect();
        let weights: Vec<u32> =
            batches.iter().flat_map(|batch| &batch.samples).map(|sample| sample.weight).collect();
        assert_eq!(batches.iter().map(|batch| batch.covered_ms).sum::<u32>(), 10_000);
        assert!(weights.len() <= 1_150, "{} samples in ten seconds", weights.len());
        assert!(weights.iter().sum::<u32>().abs_diff(200_000) < 20_000, "{weights:?}");
    }
}
