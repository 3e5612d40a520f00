use kube::KubeSchema;
use serde::{Deserialize, Serialize};

/// The maximum number of failing nodes in a status.
pub const MAX_FAILING_NODES: usize = 10;

/// Progress of this generation on the selected nodes.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct NodeSummary {
    /// Selected nodes that run, or should run, an agent.
    pub desired: u32,
    /// Nodes that have neither rejected this generation nor become unreachable.
    pub accepted: u32,
    /// Nodes that have read this generation back from their kernel and whose heartbeat is fresh.
    pub programmed: u32,
    /// Nodes that rejected this generation. They keep the last valid one.
    pub rejected: u32,
    /// Nodes whose agent is not responding.
    pub unreachable: u32,
    /// Programmed and desired nodes, such as `3/3`.
    #[schemars(length(max = 32))]
    pub summary: String,
    /// The first nodes, by name, that rejected this generation or are unreachable.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = "MAX_FAILING_NODES"))]
    #[x_kube(merge_strategy = ListMerge::Atomic)]
    pub failing: Vec<FailingNode>,
}

/// Progress of this generation on the interfaces of the selected nodes.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct InterfaceSummary {
    /// Selected interfaces, including named ones that are missing.
    pub desired: u32,
    /// Interfaces on reachable nodes that have read this generation back from the kernel.
    pub ready: u32,
}

/// A node that does not enforce this generation, and why.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct FailingNode {
    /// The node's name.
    #[schemars(length(max = 253))]
    pub node: String,
    /// A machine-readable reason, such as `VlanTagsStripped`.
    #[schemars(length(max = 63))]
    pub reason: String,
    /// The problem and its fix.
    #[schemars(length(max = 1024))]
    pub message: String,
}
