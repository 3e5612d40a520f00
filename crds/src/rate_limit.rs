use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::duration::Duration;
use crate::text::text_type;

/// 100 million packets, or 100 Gbit.
pub const MAX_PACKETS_PER_SECOND: u64 = 100_000_000;
pub const MAX_BYTES_PER_SECOND: u64 = 12_500_000_000;
/// A burst is at most the traffic of an hour, so a bucket refills within that time.
pub const MAX_BURST_SECONDS: u64 = 3600;
/// The length of a full Ethernet frame with a VLAN tag, which a smaller bucket would never pass.
pub const MIN_BYTES_BURST: u64 = 1518;
/// Thirty days.
const MAX_BAN_SECONDS: u64 = 720 * 3600;

/// The rate limit. It applies to each node, across all of its CPUs.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
#[x_kube(validation = Rule::new(
    "[has(self.packetsPerSecond), has(self.packetsPerMinute), has(self.packetsPerHour), has(self.bytesPerSecond)].exists_one(x, x)",
).message("exactly one rate is required: write packetsPerSecond, packetsPerMinute, packetsPerHour or bytesPerSecond"))]
#[x_kube(validation = Rule::new("!has(self.packetsPerMinute) || self.burst <= 60 * self.packetsPerMinute")
    .message("burst exceeds one hour of traffic: write at most 60 times packetsPerMinute"))]
#[x_kube(validation = Rule::new("!has(self.packetsPerHour) || self.burst <= self.packetsPerHour")
    .message("burst exceeds one hour of traffic: write at most packetsPerHour"))]
#[x_kube(validation = Rule::new(
    "!has(self.packetsPerSecond) || self.burst <= 3600 * self.packetsPerSecond",
).message("burst exceeds one hour of traffic: write at most 3600 times packetsPerSecond"))]
#[x_kube(validation = Rule::new(
    "!has(self.bytesPerSecond) || self.burst <= 3600 * self.bytesPerSecond",
).message("burst exceeds one hour of traffic: write at most 3600 times bytesPerSecond"))]
#[x_kube(validation = Rule::new("!has(self.bytesPerSecond) || self.burst >= 1518")
    .message("burst is smaller than a full-size frame, which would never pass: write at least 1518"))]
#[x_kube(validation = Rule::new("!has(self.prefix) || (has(self.per) && self.per == 'SourcePrefix')")
    .message("prefix applies only to SourcePrefix: write per: SourcePrefix, or remove prefix"))]
#[x_kube(validation = Rule::new("!has(self.banFor) || (has(self.per) && self.per in ['Source', 'SourcePrefix'])")
    .message("banFor needs a limit for each source: write per: Source or per: SourcePrefix, or remove banFor"))]
pub struct RateLimit {
    /// Packets per second.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = "MAX_PACKETS_PER_SECOND"))]
    pub packets_per_second: Option<u64>,
    /// Packets per minute, for rates below one per second.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = "MAX_PACKETS_PER_SECOND"))]
    pub packets_per_minute: Option<u64>,
    /// Packets per hour.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = "MAX_PACKETS_PER_SECOND"))]
    pub packets_per_hour: Option<u64>,
    /// Bytes per second, counting whole frames including the Ethernet header.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = "MAX_BYTES_PER_SECOND"))]
    pub bytes_per_second: Option<u64>,
    /// The token bucket size in packets or bytes, at most one hour of traffic. In bytes, at least 1518. A frame longer than
    /// the burst passes only at the tc hooks, where it leaves the bucket in debt.
    #[schemars(range(min = 1))]
    pub burst: u64,
    /// The key that gets its own limit. Rule: all packets of the rule share one. Source: each IPv4 address and each IPv6 /64.
    /// SourcePrefix: each source network, as defined by prefix; ipv6: 128 selects single addresses.
    /// Default: Rule. A rule tracks 65,536 keys on each node, and then replaces the least busy ones. Non-IP
    /// packets share one limit, except with SourceMac.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub per: Option<LimitKey>,
    /// The prefix lengths of per: SourcePrefix.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub prefix: Option<PrefixLengths>,
    /// Bans a source that exceeds the rate for this time, from 1s to 720h. The node then drops the source's packets that match this
    /// rule, except those of flows on which the node sends. The cluster, adminNetworks and IPv6 link-local addresses are never
    /// banned. Needs hook Xdp.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ban_for: Option<BanTime>,
}

text_type! {
    /// A duration from 1s to 720h.
    BanTime, {
        "type": "string",
        "maxLength": 16,
        "x-kubernetes-validations": [{
            "rule": "self.matches('^([0-9]{1,5}[smh]){1,3}$') && duration(self) >= duration('1s') && duration(self) <= duration('720h')",
            "messageExpression": "'\"' + self + '\" is not a time from 1s to 720h: write \"30s\", \"10m\" or \"24h\"'"
        }]
    }
}

impl BanTime {
    /// Returns `None` unless the text is a whole number of seconds within the limits.
    pub fn seconds(&self) -> Option<u32> {
        let time = Duration(self.0.clone()).to_std()?;
        (time.subsec_nanos() == 0 && (1..=MAX_BAN_SECONDS).contains(&time.as_secs()))
            .then_some(time.as_secs() as u32)
    }
}

/// The key that gets its own rate limit.
#[derive(
    JsonSchema, Serialize, Deserialize, Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash,
)]
#[schemars(inline)]
pub enum LimitKey {
    #[default]
    Rule,
    Source,
    SourcePrefix,
    Destination,
    SourceMac,
}

/// The prefix lengths that group sources into networks.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
pub struct PrefixLengths {
    /// Default: 24.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0, max = 32))]
    pub ipv4: Option<u8>,
    /// Default: 56.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0, max = 128))]
    pub ipv6: Option<u8>,
}

impl PrefixLengths {
    pub const DEFAULT_IPV4: u8 = 24;
    pub const DEFAULT_IPV6: u8 = 56;
}
