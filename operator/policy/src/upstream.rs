//! The validated `upstream` fields of filters and protections.

use serde::{Deserialize, Serialize};
use sluice_plan::FlowRule;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FilterUpstream {
    pub peers: Vec<String>,
    /// Together they match the same packets as the filter's enforced Drop rules.
    pub rules: Vec<FlowRule>,
}
