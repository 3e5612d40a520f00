//! Holds the samples of new flows until the node has had time to answer, and then notes what it did.

use std::time::Duration;

use sluice_abi::Reaction;
use sluice_datapath::{Datapath, FlowSample, SampleVerdict};
use sluice_proto::v1::{self, SampleNote};
use tokio::time::Instant;

/// Longer than most services take to answer, and than most handshakes. It delays detection by as much.
const PATIENCE: Duration = Duration::from_millis(250);
/// A sample that is older than this when it is read counts as late.
const ON_TIME: Duration = Duration::from_millis(75);

pub type Observed = (FlowSample, SampleNote);

/// The sampling budget bounds the length.
#[derive(Default)]
pub struct Waiting(Vec<WaitingSample>);

pub struct WaitingSample {
    sample: FlowSample,
    read_at: Instant,
    late: Duration,
}

impl Waiting {
    /// Takes the samples of the last `elapsed`, the oldest first.
    pub fn add(&mut self, samples: Vec<FlowSample>, elapsed: Duration, now: Instant) {
        let count = samples.len() as u32;
        self.0.extend((0..count).rev().zip(samples).map(|(newer, sample)| WaitingSample {
            sample,
            read_at: now,
            late: (elapsed * newer / count).saturating_sub(ON_TIME),
        }));
    }

    pub fn take_due(&mut self, now: Instant) -> Vec<WaitingSample> {
        self.0.extract_if(.., |one| !one.may_be_answered() || now - one.read_at >= PATIENCE).collect()
    }
}

impl WaitingSample {
    fn may_be_answered(&self) -> bool {
        self.sample.verdict == SampleVerdict::Pass && self.sample.flow.is_some_and(|flow| !flow.was_wanted())
    }

    pub fn observe(self, datapath: &Datapath, now: Instant) -> Observed {
        let WaitingSample { sample, read_at, late } = self;
        let reaction = match sample.flow.and_then(|flow| datapath.reaction(flow, now - read_at + late)) {
            None => v1::Reaction::Unspecified,
            Some(Reaction::Wanted) => v1::Reaction::Wanted,
            Some(Reaction::Accepted) => v1::Reaction::Accepted,
            Some(Reaction::Answered) => v1::Reaction::Answered,
            Some(Reaction::Unanswered) => v1::Reaction::Unanswered,
            Some(Reaction::Rejected) => v1::Reaction::Rejected,
        };
        let late = late + (now - read_at).saturating_sub(PATIENCE + ON_TIME);
        let note = SampleNote {
            reaction: reaction.into(),
            late_ms: u32::try_from(late.as_millis()).unwrap_or(u32::MAX),
            failsafe: sample.is_failsafe,
            decapsulated: sample.flow.is_some_and(|flow| flow.was_decapsulated()),
        };
        (sample, note)
    }
}

#[cfg(test)]
mod tests {
    use sluice_abi::{FlowKey, SampledFlow};

    use super::*;

    fn sample(verdict: SampleVerdict, was_wanted: Option<bool>) -> FlowSample {
        let flow = was_wanted.map(|was_wanted| SampledFlow::new(FlowKey::from_hash(1), 0, was_wanted, false));
        FlowSample {
            ifindex: 2,
            rate: 1,
            verdict,
            owner: None,
            length: 60,
            bytes: Vec::new(),
            flow,
            is_failsafe: false,
        }
    }

    #[test]
    fn only_a_passed_packet_of_a_new_flow_waits() {
        use SampleVerdict::{Drop, Pass};
        let samples = [(Pass, Some(false)), (Pass, Some(true)), (Drop, Some(false)), (Pass, None)];
        let (mut waiting, now) = (Waiting::default(), Instant::now());
        waiting.add(samples.map(|(verdict, was_wanted)| sample(verdict, was_wanted)).into(), ON_TIME, now);
        assert_eq!([now, now + PATIENCE / 2, now + PATIENCE].map(|at| waiting.take_due(at).len()), [3, 0, 1]);
    }

    #[test]
    fn the_samples_of_a_stall_are_spread_over_it() {
        let (mut waiting, now) = (Waiting::default(), Instant::now());
        waiting.add(vec![sample(SampleVerdict::Pass, None); 4], Duration::from_secs(4), now);
        let late: Vec<_> = waiting.take_due(now).iter().map(|one| one.late.as_millis()).collect();
        assert_eq!(late, [2_925, 1_925, 925, 0]);
    }
}
