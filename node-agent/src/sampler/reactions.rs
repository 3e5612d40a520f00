//! Holds the samples of new flows until the node has had time to answer, and then records its reaction.

use std::time::Duration;

use etherparse::{LaxSlicedPacket, TransportSlice};
use sluice_abi::{Reaction, SampledFlow};
use sluice_datapath::{FlowSample, SampleVerdict};
use sluice_proto::v1::{self, SampleNote};
use tokio::time::Instant;

use super::answer_times::{AnswerTimes, CHECKS};

/// A sample that is older than this when it is read counts as late.
const ON_TIME: Duration = Duration::from_millis(75);

pub type Observed = (FlowSample, SampleNote);

/// The samples that wait for the node's reaction. The sampling budget bounds their number.
#[derive(Default)]
pub struct PendingSamples {
    packets: Vec<PendingPacket>,
    answer_times: AnswerTimes,
    /// While the node has a mitigation, samples wait for the slowest answers. A wrong rule may drop mostly the slow requests of a
    /// port, which shortens the port's usual answer time. Such a rule must still be lifted.
    pub is_mitigating: bool,
}

struct PendingPacket {
    /// `None` once it has been exported. A datagram is watched beyond that, in case its answer is only slow.
    sample: Option<FlowSample>,
    flow: Option<SampledFlow>,
    /// Set for a UDP packet that the node has received, until it is answered.
    port: Option<u16>,
    read_at: Instant,
    /// An estimate of how long the sample was in the ring beyond [`ON_TIME`].
    late: Duration,
    /// The position in [`CHECKS`] of the next check.
    next_check: usize,
    /// The position in [`CHECKS`] at which the sample is exported even without an answer.
    export_check: usize,
}

impl PendingSamples {
    /// Takes the samples of the last `elapsed`, the oldest first.
    pub fn add(&mut self, samples: Vec<FlowSample>, elapsed: Duration, now: Instant) {
        let count = samples.len() as u32;
        self.packets.reserve(samples.len());
        for (newer_samples, sample) in (0..count).rev().zip(samples) {
            // The samples are assumed to be spread evenly over `elapsed`.
            let age = elapsed * newer_samples / count;
            let port = if sample.verdict == SampleVerdict::Pass { udp_port(&sample) } else { None };
            let export_check = port.map_or(0, |port| self.export_check(port, now));
            self.packets.push(PendingPacket {
                flow: sample.flow,
                sample: Some(sample),
                port,
                read_at: now,
                late: age.saturating_sub(ON_TIME),
                next_check: 0,
                export_check,
            });
        }
    }

    /// Returns the position in [`CHECKS`] until which a sample waits for an answer from this port.
    fn export_check(&self, port: u16, now: Instant) -> usize {
        let usual = self.answer_times.usual_check(port, now);
        if self.is_mitigating { usual.max(self.answer_times.slowest_check(port, now)) } else { usual }
    }

    /// Returns the samples whose reaction is known by now. `look_up` gets a flow and the age of its packet.
    pub fn observe(
        &mut self,
        now: Instant,
        look_up: impl Fn(SampledFlow, Duration) -> Option<Reaction>,
    ) -> Vec<Observed> {
        let mut observed = Vec::new();
        self.packets.retain_mut(|packet| {
            let waited = now - packet.read_at;
            // A dropped packet waits too. Otherwise a new rule would make its samples overtake the earlier ones, and the rate would
            // seem to double.
            let is_new_flow = packet.flow.is_some_and(|flow| !flow.was_wanted());
            if is_new_flow && waited < CHECKS[packet.next_check] {
                return true;
            }

            let reaction = packet.flow.and_then(|flow| look_up(flow, waited + packet.late));
            let is_answered =
                matches!(reaction, Some(Reaction::Answered | Reaction::NoSuchName | Reaction::Accepted));
            if is_answered && let Some(port) = packet.port.take() {
                self.answer_times.add(port, packet.next_check, now);
            }

            let may_change = packet.port.is_some() && reaction == Some(Reaction::Unanswered);
            // Answers that overtake the ignored packets would make a correct rule look wrong.
            let is_held = packet.next_check < packet.export_check
                && (may_change || (self.is_mitigating && is_answered));
            if !is_held && let Some(sample) = packet.sample.take() {
                let check_delay = waited.saturating_sub(CHECKS[packet.next_check] + ON_TIME);
                let note = note(&sample, reaction, packet.late + check_delay);
                observed.push((sample, note));
            }

            packet.next_check += 1;
            let has_checks_left = packet.next_check < CHECKS.len();
            (may_change || is_held) && has_checks_left
        });
        observed
    }
}

fn udp_port(sample: &FlowSample) -> Option<u16> {
    match LaxSlicedPacket::from_ethernet(&sample.bytes).ok()?.transport? {
        TransportSlice::Udp(udp) => Some(udp.destination_port()),
        _ => None,
    }
}

fn note(sample: &FlowSample, reaction: Option<Reaction>, late: Duration) -> SampleNote {
    let no_such_name = Some(reaction == Some(Reaction::NoSuchName));
    let reaction = match reaction {
        None => v1::Reaction::Unspecified,
        Some(Reaction::Wanted | Reaction::Downloading | Reaction::Ignored) => v1::Reaction::Wanted,
        Some(Reaction::Accepted) => v1::Reaction::Accepted,
        Some(Reaction::Answered | Reaction::NoSuchName) => v1::Reaction::Answered,
        Some(Reaction::Unanswered) => v1::Reaction::Unanswered,
        Some(Reaction::Rejected) => v1::Reaction::Rejected,
    };
    SampleNote {
        reaction: reaction.into(),
        late_ms: u32::try_from(late.as_millis()).unwrap_or(u32::MAX),
        failsafe: sample.is_failsafe,
        decapsulated: sample.flow.is_some_and(|flow| flow.was_decapsulated()),
        defended: false,
        trickled: sample.verdict == SampleVerdict::Pass
            && sample.flow.is_some_and(|flow| flow.has_trickled()),
        no_such_name,
    }
}

#[cfg(test)]
mod tests {
    use sluice_abi::FlowKey;

    use super::*;

    fn sample(verdict: SampleVerdict, was_wanted: Option<bool>) -> FlowSample {
        let flow = was_wanted.map(|was_wanted| SampledFlow::new(FlowKey::from_hash(1), 0, was_wanted, false));
        let (header, mut bytes) = (etherparse::PacketBuilder::ethernet2([2; 6], [4; 6]), Vec::new());
        header
            .ipv4([192, 0, 2, 1], [192, 0, 2, 2], 64)
            .udp(40_000, 5683)
            .write(&mut bytes, &[0; 400])
            .unwrap();
        bytes.truncate(128);
        FlowSample { ifindex: 2, rate: 1, verdict, owner: None, length: 442, bytes, flow, is_failsafe: false }
    }

    #[test]
    fn the_packets_of_new_flows_wait_whatever_their_verdict() {
        use SampleVerdict::{Drop, Pass};
        let samples = [(Pass, Some(false)), (Pass, Some(true)), (Drop, Some(false)), (Pass, None)];
        let mut waiting = PendingSamples::default();
        let now = Instant::now();
        waiting.add(samples.map(|(verdict, was_wanted)| sample(verdict, was_wanted)).into(), ON_TIME, now);
        let times = [now, now + CHECKS[0] / 2, now + CHECKS[0]];
        assert_eq!(times.map(|at| waiting.observe(at, |_, _| None).len()), [2, 0, 2]);
    }

    #[test]
    fn the_samples_of_a_stall_are_spread_over_it() {
        let mut waiting = PendingSamples::default();
        let now = Instant::now();
        waiting.add(vec![sample(SampleVerdict::Pass, None); 4], Duration::from_secs(4), now);
        let late: Vec<_> = waiting.observe(now, |_, _| None).iter().map(|(_, note)| note.late_ms).collect();
        assert_eq!(late, [2_925, 1_925, 925, 0]);
    }

    /// Returns the reactions that are exported in each second, to 200 requests per second that are answered after `delay`.
    fn reactions_by_second(delay: Duration) -> Vec<Vec<v1::Reaction>> {
        let (mut waiting, start, poll) =
            (PendingSamples::default(), Instant::now(), Duration::from_millis(50));
        let look_up = |_, age| Some(if age >= delay { Reaction::Answered } else { Reaction::Unanswered });
        let mut seconds = vec![Vec::new(); 8];
        for number in 0..160 {
            let now = start + poll * number;
            waiting.add(vec![sample(SampleVerdict::Pass, Some(false)); 10], poll, now);
            let observed = waiting.observe(now, look_up);
            seconds[number as usize / 20].extend(observed.iter().map(|(_, note)| note.reaction()));
        }
        assert!(waiting.packets.len() <= 810, "{}", waiting.packets.len());
        seconds
    }

    #[test]
    fn the_requests_to_a_slow_service_soon_count_as_answered() {
        let slow = reactions_by_second(Duration::from_millis(600));
        assert_eq!(slow[0], [v1::Reaction::Unanswered; 150]);
        assert_eq!(slow[3], [v1::Reaction::Answered; 200]);
        assert_eq!(reactions_by_second(Duration::MAX)[7], [v1::Reaction::Unanswered; 200]);
    }
}
