//! Turns a sender's batch of sFlow datagrams into samples for the detectors, and counts whatever is not used.

use std::sync::Arc;

use sluice_distribute::{Flows, SenderFlows};
use sluice_flood::detect::{Discard, Fate, Reaction, Sample, Sender, reaction_after};
use sluice_proto::v1::{self, SampleNote};
use sluice_sflow::{FlowSample, Output};

use super::counters::ProtectionCounters;
use super::sample_limit::SampleLimit;
use super::sender_clock::SenderClocks;

/// Samples per second from one node or switch. An agent stays within twice the largest budget.
const SENDER_LIMIT: u32 = 20_000;
/// Larger values come from a faulty or malicious sender.
const MAX_SAMPLING_RATE: u32 = 1 << 24;
const MAX_FRAME_LENGTH: u32 = 1 << 19;

pub struct Intake {
    limit: SampleLimit,
    clocks: SenderClocks,
    counters: Arc<ProtectionCounters>,
}

impl Intake {
    pub fn new(counters: Arc<ProtectionCounters>) -> Intake {
        Intake { limit: SampleLimit::default(), clocks: SenderClocks::default(), counters }
    }

    /// Calls `observe` with the usable samples, unless the sender has to wait.
    pub fn read(&mut self, flows: &SenderFlows, now: i64, observe: impl FnOnce(&Sender, &[Sample])) {
        let SenderFlows { sender: name, batch, .. } = flows;
        let sender = Sender { name: name.as_str().into(), is_switch: name.starts_with(Flows::SWITCH) };
        self.counters.samples_lost.add(batch.lost);
        let (samples, uptime) = self.decode(flows);
        // Notes belong to samples by their position, so they are useless if the counts differ.
        let notes = if batch.notes.len() == samples.len() { &batch.notes[..] } else { &[] };
        let notes = notes.iter().copied().chain(std::iter::repeat(SampleNote::default()));
        let mut samples: Vec<_> = samples.into_iter().zip(notes).collect();

        let received = samples.len();
        samples.retain(|(sample, _)| {
            (1..=MAX_SAMPLING_RATE).contains(&sample.rate) && sample.header.frame_length <= MAX_FRAME_LENGTH
        });
        let allowed = self.limit.take(name, samples.len(), SENDER_LIMIT, now);
        samples.truncate(allowed);
        self.counters.samples_rejected.add((received - samples.len()) as u64);
        // The limit bounds the number of senders, so only a sender that it tracks gets a clock.
        if !self.limit.tracks(name) {
            return;
        }

        let late_ms = uptime.map_or(0, |uptime| self.clocks.late_ms(name, uptime, now));
        let frames: Vec<_> = samples
            .iter()
            .filter_map(|(flow, note)| Some((flow.header.to_ip_frame()?, flow, note)))
            .collect();
        self.counters.samples_received.add(frames.len() as u64);
        self.counters.samples_unreadable.add((samples.len() - frames.len()) as u64);

        let samples = frames.iter().map(|((header, length), flow, note)| Sample {
            header,
            length: *length,
            rate: flow.rate,
            fate: if note.defended { Fate::Defended } else { Fate::of(flow.output, note.failsafe, &sender) },
            discard: match flow.output {
                Output::Discarded(reason) => Some(Discard { reason, counter: flow.header.acl }),
                _ => None,
            },
            is_trickled: note.trickled,
            reaction: if note.defended {
                reaction(note)
            } else {
                reaction_after(flow.output, reaction(note))
            },
            no_such_name: note.no_such_name,
            is_at_backend: note.decapsulated,
            late_ms: late_ms.saturating_add(note.late_ms),
        });
        observe(&sender, &samples.collect::<Vec<_>>());
    }

    pub fn expire(&mut self, now: i64) {
        self.limit.expire(now);
        self.clocks.forget_silent(now);
    }

    /// Returns the samples of a batch, and the sender's uptime in milliseconds.
    fn decode<'a>(
        &self,
        SenderFlows { sender, batch, .. }: &'a SenderFlows,
    ) -> (Vec<FlowSample<'a>>, Option<u32>) {
        let mut samples = Vec::new();
        let mut uptime = None;
        for datagram in &batch.datagrams {
            match sluice_sflow::decode(datagram) {
                Ok(decoded) => {
                    samples.extend(decoded.samples);
                    uptime = Some(decoded.uptime_ms);
                    self.counters.samples_unreadable.add(decoded.without_header.into());
                }
                Err(error) => {
                    tracing::debug!(sender, %error, "invalid sFlow datagram");
                    self.counters.datagrams_invalid.add(1);
                }
            }
        }
        (samples, uptime)
    }
}

fn reaction(note: &SampleNote) -> Reaction {
    match note.reaction() {
        v1::Reaction::Unspecified => Reaction::Unknown,
        v1::Reaction::Wanted => Reaction::Wanted,
        v1::Reaction::Accepted => Reaction::Accepted,
        v1::Reaction::Answered => Reaction::Answered,
        v1::Reaction::Unanswered => Reaction::Unanswered,
        v1::Reaction::Rejected => Reaction::Rejected,
    }
}
