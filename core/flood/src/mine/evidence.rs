//! The measurements that justify a pattern.

use serde::{Deserialize, Serialize};

use crate::mine::counts;
use crate::mine::packet::Packet;
use crate::mine::reaction::ReactionCounts;

/// No match among n samples bounds the share of matching packets at 3/n, with 95% confidence.
const RULE_OF_THREE: usize = 3;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Evidence {
    /// The share of the attack sample that the pattern matches. Patterns may overlap.
    pub attack_share: f64,
    pub baseline_matches: u64,
    pub baseline_samples: u64,
    /// The upper bound, at 95% confidence, of the share of ordinary packets that match (rule of three). It is 1 without a
    /// baseline, and assumes that later traffic resembles the baseline.
    pub benign_bound: f64,
    pub fields: Vec<FieldEvidence>,
    /// The node's reactions to the matching samples. A capture has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reactions: Option<ReactionCounts>,
}

impl Evidence {
    pub(crate) fn set_baseline_samples(&mut self, samples: usize) {
        self.baseline_samples = samples as u64;
        self.benign_bound = counts::share(self.baseline_matches as usize + RULE_OF_THREE, samples).min(1.0);
    }
}

/// The shares of packets that satisfy one field of a pattern on its own.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct FieldEvidence {
    pub field: String,
    pub value: String,
    pub attack_share: f64,
    pub baseline_share: f64,
}

/// The two samples in which shares are measured.
pub(crate) struct Measurement<'a> {
    pub attack: &'a [Packet],
    pub baseline: &'a [Packet],
}

impl Measurement<'_> {
    pub fn field(&self, field: String, value: String, holds: impl Fn(&Packet) -> bool) -> FieldEvidence {
        let attack_share = share(self.attack, &holds);
        let baseline_share = share(self.baseline, &holds);
        FieldEvidence { field, value, attack_share, baseline_share }
    }

    pub fn pattern(&self, fields: Vec<FieldEvidence>, matches: impl Fn(&Packet) -> bool) -> Evidence {
        let baseline_matches = self.baseline.iter().filter(|packet| matches(packet)).count();
        let mut evidence = Evidence {
            attack_share: share(self.attack, matches),
            baseline_matches: baseline_matches as u64,
            fields,
            ..Evidence::default()
        };
        evidence.set_baseline_samples(self.baseline.len());
        evidence
    }
}

fn share(packets: &[Packet], holds: impl Fn(&Packet) -> bool) -> f64 {
    counts::share(packets.iter().filter(|packet| holds(packet)).count(), packets.len())
}
