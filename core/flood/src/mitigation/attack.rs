//! The description of an attack, which every view shows. Stored mitigation records contain its JSON.

use std::fmt;

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

use super::traffic::Throughput;
use crate::detect::{Rate, Vector};

/// The number of vectors that an attack names.
const MAX_VECTORS: usize = 16;
/// A flood is stopped if at most this share passes, and if that part is below the threshold.
const MAX_STOPPED_SHARE: f64 = 0.1;
/// Samples cannot tell a smaller share from zero, so it counts as stopped at any rate.
const UNMEASURABLE_SHARE: f64 = 0.01;
/// A flood passes if at least this share of it does.
const MIN_PASSING_SHARE: f64 = 0.9;
/// A flood keeps its outcome until it is beyond a bound by this factor.
const HYSTERESIS: f64 = 1.5;

/// The floods at one target that overlap in time. Each of their records has a copy.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Attack {
    /// The name of its first record.
    pub id: String,
    pub target: IpNet,
    /// The times of its first and its last packets.
    pub began: i64,
    pub last_seen: i64,
    pub is_over: bool,
    /// Of all its vectors on all nodes together.
    pub peak: Rate,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub vectors: Vec<Vector>,
    /// The Service or load balancer at the target, as `KIND NAMESPACE/NAME`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub service: Option<String>,
    /// `None` in its first seconds, and once it is over.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub measurement: Option<Measurement>,
    /// Advice on the part of the flood that passes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub advice: Option<String>,
    /// A node that stopped reporting when the flood seemed to end. The flood may continue there.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub silent_node: Option<String>,
    /// The outcome that the webhooks got last.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub notified: Option<Outcome>,
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub struct Measurement {
    pub throughput: Throughput,
    pub outcome: Outcome,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Outcome {
    Stopped,
    PartlyStopped,
    Passing,
}

impl Outcome {
    pub(super) fn of(throughput: Throughput, threshold: Rate, previous: Option<Outcome>) -> Outcome {
        let margin = |outcome| if previous == Some(outcome) { HYSTERESIS } else { 1.0 };
        let Throughput { arriving, passing } = throughput;
        let harmless =
            arriving.scaled(MAX_STOPPED_SHARE).min(threshold).max(arriving.scaled(UNMEASURABLE_SHARE));
        let dropped_share = 1.0 - passing.packets_per_second / arriving.packets_per_second;
        if passing.packets_per_second <= harmless.packets_per_second * margin(Outcome::Stopped) {
            Outcome::Stopped
        } else if dropped_share <= (1.0 - MIN_PASSING_SHARE) * margin(Outcome::Passing) {
            Outcome::Passing
        } else {
            Outcome::PartlyStopped
        }
    }
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Outcome::Stopped => "Stopped",
            Outcome::PartlyStopped => "Partly stopped",
            Outcome::Passing => "Passing",
        })
    }
}

impl Attack {
    pub fn outcome(&self) -> Option<Outcome> {
        self.measurement.map(|measurement| measurement.outcome)
    }

    /// Adds the vectors that it does not cover yet.
    pub(super) fn add_vectors(&mut self, vectors: &[Vector]) {
        for vector in vectors {
            if !self.vectors.iter().any(|known| known.covers(*vector)) {
                self.vectors.retain(|known| !vector.covers(*known));
                self.vectors.push(*vector);
            }
        }
        self.vectors.truncate(MAX_VECTORS);
    }

    pub fn silence_text(&self) -> Option<String> {
        Some(format!("node {} has stopped reporting, so the flood may continue", self.silent_node.as_ref()?))
    }

    /// Returns the whole description as a sentence.
    pub fn summary(&self) -> String {
        let flood = format!("{} to {}", vectors_text(&self.vectors), target_text(self.target, &self.service));
        let advice = self.advice.as_ref().map_or_default(|advice| format!("; {advice}"));
        if let Some(silence) = self.silence_text() {
            return format!("Unknown: {flood} (peak {}); {silence}", self.peak);
        }
        match self.measurement {
            _ if self.is_over => format!("Over: {flood} (peak {})", self.peak),
            None => format!("Detected {flood} (peak {}){advice}", self.peak),
            Some(Measurement { throughput: Throughput { arriving, passing }, outcome }) => format!(
                "{outcome}: {flood}; {:.0} packets/s arrive, and {:.0} pass{advice}",
                arriving.packets_per_second, passing.packets_per_second
            ),
        }
    }
}

/// Returns the distinct kinds of the vectors.
pub fn kind_names(vectors: &[Vector]) -> Vec<String> {
    distinct(vectors.iter().map(|vector| vector.kind.to_string()))
}

/// Returns the distinct ports of the vectors, such as `TCP 443`.
pub fn port_names(vectors: &[Vector]) -> Vec<String> {
    distinct(vectors.iter().filter_map(|vector| vector.port_name()))
}

fn distinct(names: impl Iterator<Item = String>) -> Vec<String> {
    let mut names = Vec::from_iter(names);
    names.sort();
    names.dedup();
    names
}

/// Returns a text such as `ntp-amplification and syn-flood (TCP 80, TCP 443)`.
pub(super) fn vectors_text(vectors: &[Vector]) -> String {
    if vectors.is_empty() {
        return "flood".to_owned();
    }
    let with_ports = |name: String| {
        let of_kind = vectors.iter().copied().filter(|vector| vector.kind.to_string() == name);
        let ports = ports_text(&Vec::from_iter(of_kind));
        format!("{name}{ports}")
    };
    Vec::from_iter(kind_names(vectors).into_iter().map(with_ports)).join(" and ")
}

/// Returns the ports in parentheses after a space, or nothing if the vectors have none.
pub(super) fn ports_text(vectors: &[Vector]) -> String {
    let ports = port_names(vectors);
    if ports.is_empty() { String::new() } else { format!(" ({})", ports.join(", ")) }
}

pub(super) fn target_text(target: IpNet, service: &Option<String>) -> String {
    match service {
        Some(service) => format!("{service} at {target}"),
        None => target.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn outcome(arriving: f64, passing: f64, previous: Option<Outcome>) -> Outcome {
        let throughput = Throughput { arriving: Rate::of(arriving, 60), passing: Rate::of(passing, 60) };
        Outcome::of(throughput, Rate::of(20_000.0, 3_000), previous)
    }

    #[test]
    fn a_remainder_that_is_a_flood_by_itself_is_not_stopped() {
        assert_eq!(outcome(50_000.0, 4_000.0, None), Outcome::Stopped);
        assert_eq!(outcome(1_000_000.0, 80_000.0, None), Outcome::PartlyStopped);
        assert_eq!(outcome(50_000.0, 48_000.0, None), Outcome::Passing);
    }

    #[test]
    fn a_flood_near_a_bound_keeps_its_outcome() {
        for previous in [Outcome::Stopped, Outcome::PartlyStopped] {
            assert_eq!(outcome(50_000.0, 5_500.0, Some(previous)), previous);
        }
        for previous in [Outcome::Passing, Outcome::PartlyStopped] {
            assert_eq!(outcome(50_000.0, 44_000.0, Some(previous)), previous);
        }
    }
}
