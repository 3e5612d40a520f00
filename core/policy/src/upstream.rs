//! The validated `upstream` fields of filters and protections.

use std::time::Duration;

use ipnet::IpNet;
use serde::{Deserialize, Serialize};
use sluice_plan::FlowRule;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FilterUpstream {
    pub peers: Vec<String>,
    /// Together they match the same packets as the filter's enforced Drop rules.
    pub rules: Vec<FlowRule>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Upstream {
    pub peers: Vec<String>,
    pub duration: Duration,
    pub flow_spec: Option<FlowSpecLimits>,
    pub blackhole: Option<Blackhole>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FlowSpecLimits {
    pub above_bits_per_second: u64,
    pub max_rules: u32,
    pub announces_uncertain: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Blackhole {
    pub above_bits_per_second: u64,
    pub cidrs: Vec<IpNet>,
    pub communities: Vec<u32>,
    pub large_communities: Vec<[u32; 3]>,
    pub is_automatic: bool,
    pub max_routes: u32,
}
