use kube::KubeSchema;
use serde::{Deserialize, Serialize};

use crate::condition::conditions_schema;
use crate::{Condition, MAX_HOST_ADDRESSES, MAX_SET_FEEDS, MAX_SET_HOSTS, NodeSummary};

/// The observed state of the set.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct XdpAddressSetStatus {
    /// The metadata.generation that this status describes; -1 until the operator has seen the object.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(schema_with = "conditions_schema")]
    pub conditions: Vec<Condition>,
    /// The hash of the addresses, which nodes read back from their kernel.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 128))]
    pub hash: Option<String>,
    /// Total entries in all lists and included sets, before merging.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub entries: Option<u64>,
    /// Prefixes after overlapping and adjacent ones are merged.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub prefixes: Option<u32>,
    /// The set's kernel memory in bytes, on the node where it is largest.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kernel_bytes: Option<u64>,
    /// Progress of the current contents on the nodes whose filters use the set.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub nodes: Option<NodeSummary>,
    /// When a feed was last fetched (RFC 3339). With several feeds, the oldest such time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 64))]
    pub last_fetch: Option<String>,
    /// The error in a list or feed, with its line number if known. The list's last valid version stays active.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 1024))]
    pub error: Option<String>,
    /// The status of each feed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = "MAX_SET_FEEDS"))]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["url".into()]))]
    pub feeds: Vec<FeedStatus>,
    /// The status of each host name.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = "MAX_SET_HOSTS"))]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["name".into()]))]
    pub hosts: Vec<HostStatus>,
}

/// The status of a host name.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct HostStatus {
    /// The name, in lower case.
    #[schemars(length(max = 253))]
    pub name: String,
    /// The addresses in use.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 2 * MAX_HOST_ADDRESSES), inner(length(max = 45)))]
    #[x_kube(merge_strategy = ListMerge::Atomic)]
    pub addresses: Vec<String>,
    /// When a name server last confirmed all of these addresses (RFC 3339).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 64))]
    pub resolved_at: Option<String>,
    /// Why the latest lookup failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 1024))]
    pub error: Option<String>,
}

/// The status of a feed.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct FeedStatus {
    /// The feed's URL in spec, without the values of its query. URLs that are then equal end with # and the feed's index.
    #[schemars(length(max = 1024))]
    pub url: String,
    /// Entries in the last valid download.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub entries: Option<u64>,
    /// Invalid lines that were skipped in that download.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub skipped_lines: Option<u64>,
    /// When the feed was last fetched or found unchanged (RFC 3339).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 64))]
    pub last_fetch: Option<String>,
    /// Why the latest download is not used.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 1024))]
    pub error: Option<String>,
}
