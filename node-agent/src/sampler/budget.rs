//! Keeps a node near its budget of samples per second.

use std::time::Duration;

use sluice_abi::{SamplingRate, sampling_hash};
use sluice_datapath::{FlowSample, SampleVerdict};

/// The estimate of the packet rate rises at once, and falls with this time constant.
const DECAY_SECONDS: f64 = 1.0;
/// Samples that a quiet node may send at the start of a flood. They let the operator find a pattern even if the budget is small.
const BURST: f64 = 2_000.0;
/// Keeps a batch below the operator's size limit.
const MAX_SAMPLES_PER_POLL: f64 = 512.0;
/// Above this packet rate, dropped packets get at most half of the samples. A second flood then still shows beside a large one.
const SPLIT_ABOVE_PER_SECOND: f64 = 250_000.0;
/// Above that rate, the kernel chooses at most this many packets per second, and then thins out the dropped ones among them.
/// Each chosen packet takes the slow path.
const MAX_CHOSEN_PER_SECOND: f64 = 64_000.0;
/// The smallest `drop_thinning` that is used. It is an exponent: the kernel then keeps one in four of the chosen dropped packets.
const MIN_DROP_THINNING: u32 = 2;
/// Keeps an empty interval from causing a division by zero.
const MIN_INTERVAL_SECONDS: f64 = 0.001;

#[derive(Debug)]
pub struct Budget {
    burst: f64,
    samples_per_second: f64,
    packets_per_second: f64,
    /// The packets per second that are not dropped.
    passed_per_second: f64,
    /// Samples sent beyond twice the budget, up to the burst.
    debt: f64,
    /// Counts the samples. A hash of the count decides which of them thinning keeps.
    seen: u64,
}

impl Default for Budget {
    fn default() -> Budget {
        Budget::with_burst(BURST)
    }
}

impl Budget {
    pub fn with_burst(burst: f64) -> Budget {
        Budget {
            burst,
            samples_per_second: 1.0,
            packets_per_second: 0.0,
            passed_per_second: 0.0,
            debt: 0.0,
            seen: 0,
        }
    }

    pub fn set_limit(&mut self, samples_per_second: u32) {
        self.samples_per_second = samples_per_second.max(1).into();
    }

    /// Records the packets and the samples of the last `elapsed`.
    pub fn observe(&mut self, packets: u64, samples: &[FlowSample], elapsed: Duration) {
        let seconds = elapsed.as_secs_f64().max(MIN_INTERVAL_SECONDS);
        self.packets_per_second = updated_estimate(self.packets_per_second, packets, seconds);

        // The exact count is better if nothing is dropped, because a full ring loses samples.
        let mut passed = packets;
        if samples.iter().any(|sample| sample.verdict == SampleVerdict::Drop) {
            let passed_samples = samples.iter().filter(|sample| sample.verdict != SampleVerdict::Drop);
            passed = passed_samples.map(|sample| u64::from(sample.rate)).sum();
        }
        self.passed_per_second = updated_estimate(self.passed_per_second, passed, seconds);

        self.debt = (self.debt - 2.0 * self.samples_per_second * seconds).max(0.0);
    }

    pub fn rate(&self) -> SamplingRate {
        self.rate_for(0)
    }

    /// Returns the rate for this budget or that of `samples_per_second`, whichever is larger.
    pub fn rate_for(&self, samples_per_second: u32) -> SamplingRate {
        let budget = self.samples_per_second.max(samples_per_second.into());
        // The N of 1:N at which all packets fill the budget, and the one at which the passed packets fill half of it.
        let one_in_all = (self.packets_per_second / budget).ceil().max(1.0);
        let one_in_passed =
            (2.0 * self.passed_per_second / budget).max(self.packets_per_second / MAX_CHOSEN_PER_SECOND);
        // Dropped packets get the other half. The kernel samples them less often than the others, by a power of two.
        let one_in_dropped = 2.0 * one_in_all;
        let drop_thinning =
            ((one_in_dropped / one_in_passed).log2() as u32).min(SamplingRate::THINNING as u32);

        if self.packets_per_second < SPLIT_ABOVE_PER_SECOND || drop_thinning < MIN_DROP_THINNING {
            return SamplingRate::uniform(one_in_all as u32);
        }
        SamplingRate { one_in: (one_in_dropped as u32).div_ceil(1 << drop_thinning), drop_thinning }
    }

    /// Subsamples to about `rate` or lower. Keeps even fewer samples if there are too many, which happens before the rate
    /// has adapted. The remaining samples get a higher weight, so estimates stay unbiased.
    pub fn thin(&mut self, samples: &mut Vec<FlowSample>, rate: SamplingRate) {
        let thinning =
            |sample: &FlowSample| if sample.verdict == SampleVerdict::Drop { rate.drop_thinning } else { 0 };
        self.keep_one_in(samples, |sample| (rate.one_in << thinning(sample)) / sample.rate.max(1));

        let allowed = (self.burst - self.debt).clamp(1.0, MAX_SAMPLES_PER_POLL);
        let factor = (samples.len() as f64 / allowed).ceil() as u32;
        self.keep_one_in(samples, |_| factor);
        self.debt += samples.len() as f64;
    }

    fn keep_one_in(&mut self, samples: &mut Vec<FlowSample>, factor: impl Fn(&FlowSample) -> u32) {
        samples.retain_mut(|sample| {
            let factor = factor(sample).max(1);
            self.seen += 1;
            sample.rate = sample.rate.saturating_mul(factor);
            sampling_hash(self.seen) <= u64::MAX / u64::from(factor)
        });
    }
}

/// Returns the estimate of packets per second after `packets` more in `seconds`. It rises at once and falls gradually.
fn updated_estimate(previous: f64, packets: u64, seconds: f64) -> f64 {
    let current = packets as f64 / seconds;
    let previous_weight = (-seconds / DECAY_SECONDS).exp();
    current.max(previous * previous_weight + current * (1.0 - previous_weight))
}

#[cfg(test)]
mod tests {
    use super::*;

    const POLL: Duration = Duration::from_millis(50);

    fn budget(limit: u32) -> Budget {
        let mut budget = Budget::default();
        budget.set_limit(limit);
        budget
    }

    #[test]
    fn the_rate_rises_in_one_poll_and_falls_within_seconds() {
        let mut budget = budget(2_000);
        budget.observe(10, &[], POLL);
        assert_eq!(budget.rate(), SamplingRate::uniform(1));
        budget.observe(500_000, &[], POLL);
        assert_eq!(budget.rate(), SamplingRate::uniform(5_000));
        (0..200).for_each(|_| budget.observe(10, &[], POLL));
        assert_eq!(budget.rate(), SamplingRate::uniform(1));
    }

    fn sample(verdict: SampleVerdict, rate: u32) -> FlowSample {
        FlowSample {
            ifindex: 2,
            rate,
            verdict,
            owner: None,
            length: 60,
            bytes: Vec::new(),
            flow: None,
            is_failsafe: false,
        }
    }

    #[test]
    fn a_large_dropped_flood_leaves_samples_for_the_traffic_that_passes() {
        let samples_per_second = |dropped: u32, passed: u32| {
            let mut budget = budget(2_000);
            let samples =
                [sample(SampleVerdict::Drop, dropped / 20), sample(SampleVerdict::Pass, passed / 20)];
            budget.observe(u64::from(dropped + passed) / 20, &samples, POLL);
            let SamplingRate { one_in, drop_thinning } = budget.rate();
            (dropped / (one_in << drop_thinning), passed / one_in)
        };
        let (dropped, passed) = samples_per_second(9_000_000, 20_000);
        assert!((950..=1_000).contains(&dropped) && passed >= 70, "{dropped} and {passed}");
        let (dropped, passed) = samples_per_second(9_000_000, 1_000_000);
        assert!(dropped + passed <= 2_000 && passed >= 500, "{dropped} and {passed}");
        assert_eq!(samples_per_second(190_000, 10_000), (1_900, 100));
    }

    #[test]
    fn thinning_bounds_the_samples_and_keeps_the_estimate() {
        let sample = sample(SampleVerdict::Pass, 3);
        let (mut budget, mut sent, mut estimate) = (budget(100), 0, 0);
        for _ in 0..200 {
            let mut samples = vec![sample.clone(); 1_500];
            budget.observe(4_500, &[], POLL);
            budget.thin(&mut samples, SamplingRate::uniform(1));
            sent += samples.len();
            estimate += samples.iter().map(|sample| sample.rate).sum::<u32>();
        }
        assert!(sent <= 2_000 + 2 * 100 * 10 + 50, "{sent} samples in ten seconds");
        assert!(estimate.abs_diff(900_000) < 90_000, "{estimate}");
    }
}
