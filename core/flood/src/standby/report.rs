//! The description of an armed rule that an agent sends to the leader. Its JSON is a transmitted format.

use std::net::IpAddr;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use sluice_plan::FlowLimit;

use super::limit::Breakdown;
use super::rule::Rule;
use crate::detect::{CapturedPacket, Rate, hex_packets};
use crate::mine::{MAX_SPARED, Packet, Pattern, ReactionCounts};

/// Its times are relative, so the two clocks need not agree.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Report {
    /// The protection's uid.
    pub protection: String,
    pub rule: Rule,
    /// Distinguishes the times at which the node has armed the same rule.
    pub id: i64,
    pub armed_ms_ago: u32,
    pub ended_ms_ago: Option<u32>,
    /// The node has ended the rule because it was wrong.
    pub is_lifted: bool,
    pub rate: Rate,
    pub peak: Rate,
    /// Estimated from samples.
    pub dropped: u64,
    pub reactions: ReactionCounts,
    /// Set in a rule for new flows or requests.
    pub limit: Option<FlowLimit>,
    /// The node has chosen the limit, and enforces it under `fairShare: Auto`.
    pub is_automatic: bool,
    #[serde(default, skip_serializing_if = "Breakdown::is_empty")]
    pub breakdown: Breakdown,
    /// The usual rate. It is set if no user has stated or approved the limit, so that the traffic may be clients.
    pub usual: Option<Rate>,
    #[serde(with = "hex_packets")]
    pub evidence: Arc<[CapturedPacket]>,
    /// When the flood began, and when it was last seen.
    pub flood_ms_ago: [u32; 2],
    /// The node would arm the rule in the mode Auto.
    pub is_proposed: bool,
    pub banned: Vec<IpAddr>,
    pub spared: Vec<IpAddr>,
}

impl Report {
    /// Describes the rule in the terms of a mitigation.
    pub fn pattern(&self, evidence: &[Packet]) -> Pattern {
        let bounded = |sources: &[IpAddr]| sources.iter().copied().take(MAX_SPARED).collect();
        self.rule.pattern(bounded(&self.banned), evidence, self.reactions).sparing(bounded(&self.spared))
    }

    pub fn is_doubtful(&self) -> bool {
        self.usual.is_some()
    }

    pub fn encode(&self) -> String {
        serde_json::to_string(self).expect("a report has string keys only")
    }

    /// # Errors
    /// The text is not a report of this release.
    pub fn decode(text: &str) -> serde_json::Result<Report> {
        serde_json::from_str(text)
    }
}
