//! The rates of a node's services, which an agent sends to the leader. Their JSON is a transmitted format.

use serde::{Deserialize, Serialize};

use super::rule::Rule;

/// A report has at most this many rates.
pub const MAX_LOADS: usize = 128;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct LoadReport {
    /// The protection's uid.
    pub protection: String,
    pub loads: Vec<ServiceLoad>,
}

/// The new flows or the requests per second of one service.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ServiceLoad {
    pub rule: Rule,
    /// It includes the packets that a limit drops.
    pub current: u32,
    pub usual: u32,
    /// The busiest second without an overload or a doubt.
    pub highest: u32,
    /// Set if several backends share the service's capacity.
    pub share: Option<Share>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Share {
    /// The capacity of all backends, and this node's part by its weight.
    pub total: u32,
    pub own: u32,
}

impl LoadReport {
    pub fn encode(&self) -> String {
        serde_json::to_string(self).expect("a report has string keys only")
    }

    /// Returns `None` if the text is not a report of this release. It leaves out the rates that no agent would send.
    pub fn decode(text: &str) -> Option<LoadReport> {
        let mut report: LoadReport = serde_json::from_str(text).ok()?;
        report.loads.retain(|load| load.rule.is_capacity());
        report.loads.truncate(MAX_LOADS);
        Some(report)
    }
}
