//! Adds the counters of all rules up by verdict.
//!
//! A rule's series exists only from its first packet until its removal, so Prometheus misses a flood between two scrapes. These sums
//! always exist.

use std::collections::{BTreeMap, HashMap};

use sluice_client::Telemetry;
use sluice_proto::v1::CounterSample;
use tokio::sync::watch;

/// Packets and bytes by verdict, since the agent started.
pub type Totals = BTreeMap<&'static str, Traffic>;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Traffic {
    pub packets: u64,
    pub bytes: u64,
}

/// The verdicts that are summed. The others can count one packet several times, so their sums would mislead.
const VERDICTS: [&str; 2] = ["drop", "redirect"];

struct Accumulator {
    totals: Totals,
    /// The last reading. `None` before the first reading, whose counts predate this agent.
    previous: Option<HashMap<CounterKey, Traffic>>,
}

#[derive(PartialEq, Eq, Hash)]
struct CounterKey {
    policy_uid: String,
    name: String,
    verdict: String,
}

impl Accumulator {
    fn new() -> Accumulator {
        Accumulator { totals: VERDICTS.map(|verdict| (verdict, Traffic::default())).into(), previous: None }
    }

    fn add(&mut self, samples: &[CounterSample]) {
        let mut current = HashMap::new();
        for sample in samples {
            let Some(total) = self.totals.get_mut(sample.verdict.as_str()) else { continue };
            let key = CounterKey {
                policy_uid: sample.policy_uid.clone(),
                name: sample.name.clone(),
                verdict: sample.verdict.clone(),
            };
            if let Some(previous) = &self.previous {
                // A lower count belongs to a rule that was removed and added again.
                let before = match previous.get(&key) {
                    Some(before) if before.packets <= sample.packets => *before,
                    _ => Traffic::default(),
                };
                total.packets += sample.packets - before.packets;
                total.bytes += sample.bytes.saturating_sub(before.bytes);
            }
            current.insert(key, Traffic { packets: sample.packets, bytes: sample.bytes });
        }
        self.previous = Some(current);
    }
}

/// Follows every reading of the counters until the engine stops.
pub fn follow(mut telemetry: watch::Receiver<Telemetry>) -> watch::Receiver<Totals> {
    let mut accumulator = Accumulator::new();
    let (sender, receiver) = watch::channel(accumulator.totals.clone());
    tokio::spawn(async move {
        let mut measured_at = 0;
        while let Ok(reading) = telemetry.wait_for(move |new| new.measured_at != measured_at).await {
            measured_at = reading.measured_at;
            accumulator.add(&reading.counters);
            sender.send_replace(accumulator.totals.clone());
        }
    });
    receiver
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn totals_survive_added_removed_and_reset_rules() {
        let sample = |(name, packets): &(&str, u64)| CounterSample {
            name: (*name).into(),
            verdict: "drop".into(),
            packets: *packets,
            bytes: packets * 60,
            ..CounterSample::default()
        };
        let mut accumulator = Accumulator::new();
        for (reading, expected) in [
            (&[("old", 900)][..], 0),
            (&[("old", 901), ("flood", 50)], 51),
            (&[("old", 901)], 51),
            (&[("old", 2), ("flood", 70)], 123),
        ] {
            accumulator.add(&Vec::from_iter(reading.iter().map(sample)));
            assert_eq!(accumulator.totals["drop"], Traffic { packets: expected, bytes: expected * 60 });
        }
    }
}
