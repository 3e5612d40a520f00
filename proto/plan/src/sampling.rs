//! Settings of flow sampling, sFlow and notifications.

use std::net::SocketAddr;

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

/// What a node needs in order to sample. The fields are encoded by position in the plan section `sampling/1`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeSampling {
    pub samples_per_second: u32,
    pub collectors: Vec<SocketAddr>,
}

impl Default for NodeSampling {
    /// A plan without the section means these values, so they must never change.
    fn default() -> NodeSampling {
        NodeSampling { samples_per_second: 2_000, collectors: Vec::new() }
    }
}

/// `sampling` of the fleet configuration.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct SamplingBudget {
    /// For one node.
    pub max_samples_per_second: u32,
    /// For all sampling nodes together.
    pub max_fleet_samples_per_second: u32,
}

impl Default for SamplingBudget {
    fn default() -> SamplingBudget {
        let max_samples_per_second = NodeSampling::default().samples_per_second;
        SamplingBudget { max_samples_per_second, max_fleet_samples_per_second: 100_000 }
    }
}

impl SamplingBudget {
    /// Returns the budget of each of `nodes`. A share is rounded down to a power of two, so that few joins change the plans.
    pub fn per_node(&self, nodes: usize) -> u32 {
        let share = self.max_fleet_samples_per_second / u32::try_from(nodes.max(1)).unwrap_or(u32::MAX);
        if share >= self.max_samples_per_second {
            self.max_samples_per_second
        } else {
            1 << share.max(1).ilog2()
        }
    }
}

/// `sflow` of the fleet configuration.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct Sflow {
    /// Where agents send their datagrams, in addition to the operator.
    pub collectors: Vec<SocketAddr>,
    /// Where the operator receives datagrams from switches.
    pub listen: Option<SocketAddr>,
    /// The source addresses that the listener accepts.
    #[serde(deserialize_with = "crate::fleet_text::prefixes")]
    pub senders: Vec<IpNet>,
}

/// `notifications` of the fleet configuration.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct Notifications {
    pub webhooks: Vec<Webhook>,
}

/// Receives a POST when a mitigation starts, changes its phase or ends.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct Webhook {
    pub url: Option<String>,
    /// An environment variable of the operator that holds the URL, for example from a Secret.
    pub url_from_env: Option<String>,
    pub format: WebhookFormat,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum WebhookFormat {
    #[default]
    #[serde(alias = "JSON", alias = "json")]
    Json,
    #[serde(alias = "slack")]
    Slack,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_nodes_together_stay_within_the_fleet_budget() {
        let budget = SamplingBudget::default();
        assert_eq!(
            [0, 1, 50, 51, 5_000].map(|nodes| budget.per_node(nodes)),
            [2_000, 2_000, 2_000, 1_024, 16]
        );
        assert!((1..=100_000).all(|nodes| budget.per_node(nodes) as usize * nodes <= 100_000));
    }
}
