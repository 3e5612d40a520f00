//! Keeps a node near its budget of samples per second.

use std::time::Duration;

use sluice_abi::sampling_hash;
use sluice_datapath::FlowSample;

/// The estimate of the packet rate rises at once, and falls with this time constant.
const DECAY_SECONDS: f64 = 1.0;
/// Samples that a quiet node may send at the start of a flood. They let the operator find a pattern even if the budget is small.
const BURST: f64 = 2_000.0;
/// Keeps a batch below the operator's size limit.
const MAX_PER_POLL: f64 = 512.0;

#[derive(Debug)]
pub struct Budget {
    burst: f64,
    samples_per_second: f64,
    packets_per_second: f64,
    /// Samples sent beyond twice the budget, up to the burst.
    debt: f64,
    /// Numbers the samples for thinning.
    seen: u64,
}

impl Default for Budget {
    fn default() -> Budget {
        Budget::with_burst(BURST)
    }
}

impl Budget {
    pub fn with_burst(burst: f64) -> Budget {
        Budget { burst, samples_per_second: 1.0, packets_per_second: 0.0, debt: 0.0, seen: 0 }
    }

    pub fn set_limit(&mut self, samples_per_second: u32) {
        self.samples_per_second = samples_per_second.max(1).into();
    }

    /// Records the packets of the last `elapsed`.
    pub fn observe(&mut self, packets: u64, elapsed: Duration) {
        let seconds = elapsed.as_secs_f64().max(0.001);
        let (current, kept) = (packets as f64 / seconds, (-seconds / DECAY_SECONDS).exp());
        self.packets_per_second = current.max(self.packets_per_second * kept + current * (1.0 - kept));
        self.debt = (self.debt - 2.0 * self.samples_per_second * seconds).max(0.0);
    }

    /// Returns the N of 1:N.
    pub fn rate(&self) -> u32 {
        self.rate_for(0)
    }

    /// Returns the N of 1:N for this budget or that of `samples_per_second`, whichever is larger.
    pub fn rate_for(&self, samples_per_second: u32) -> u32 {
        ((self.packets_per_second / self.samples_per_second.max(samples_per_second.into())).ceil() as u32)
            .max(1)
    }

    /// Samples the samples, so that each stands for about `rate` packets or more. It keeps even fewer if there are too many, as there
    /// are before the rate has adapted. Those that remain get a higher rate, so estimates stay unbiased.
    pub fn thin(&mut self, samples: &mut Vec<FlowSample>, rate: u32) {
        self.keep_one_in(samples, |sample| rate / sample.rate.max(1));
        let allowed = (self.burst - self.debt).clamp(1.0, MAX_PER_POLL);
        let factor = (samples.len() as f64 / allowed).ceil() as u32;
        self.keep_one_in(samples, |_| factor);
        self.debt += samples.len() as f64;
    }

    fn keep_one_in(&mut self, samples: &mut Vec<FlowSample>, factor: impl Fn(&FlowSample) -> u32) {
        samples.retain_mut(|sample| {
            let factor = factor(sample).max(1);
            (self.seen, sample.rate) = (self.seen + 1, sample.rate.saturating_mul(factor));
            sampling_hash(self.seen) <= u64::MAX / u64::from(factor)
        });
    }
}

#[cfg(test)]
mod tests {
    use sluice_datapath::SampleVerdict;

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
        budget.observe(10, POLL);
        assert_eq!(budget.rate(), 1);
        budget.observe(500_000, POLL);
        assert_eq!(budget.rate(), 5_000);
        (0..200).for_each(|_| budget.observe(10, POLL));
        assert_eq!(budget.rate(), 1);
    }

    #[test]
    fn thinning_bounds_the_samples_and_keeps_the_estimate() {
        let sample = FlowSample {
            ifindex: 2,
            rate: 3,
            verdict: SampleVerdict::Pass,
            owner: None,
            length: 60,
            bytes: Vec::new(),
            flow: None,
            is_failsafe: false,
        };
        let (mut budget, mut sent, mut estimate) = (budget(100), 0, 0);
        for _ in 0..200 {
            let mut samples = vec![sample.clone(); 1_500];
            budget.observe(4_500, POLL);
            budget.thin(&mut samples, 1);
            sent += samples.len();
            estimate += samples.iter().map(|sample| sample.rate).sum::<u32>();
        }
        assert!(sent <= 2_000 + 2 * 100 * 10 + 50, "{sent} samples in ten seconds");
        assert!(estimate.abs_diff(900_000) < 90_000, "{estimate}");
    }
}
