//! Settings for how a load balancer chooses a backend and sends packets to it.

use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::text::text_type;

/// How packets reach a backend.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct Forwarding {
    /// IPIP encapsulates the packet in an IP header (RFC 2003, RFC 2473). GUE adds a UDP header with destination port 6080
    /// (GUE variant 1), so that NICs and routers can spread flows by its source port. Backends reply directly to the client.
    /// None uses no tunnel: the receiving node hands the packet to its own kube-proxy. It needs backends.service. A node also does
    /// that for a Service when the tunnel check fails. Default: IPIP.
    #[serde(default)]
    pub mode: ForwardingMode,
}

/// The kinds of forwarding.
#[derive(
    JsonSchema, Serialize, Deserialize, Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash,
)]
#[schemars(inline)]
pub enum ForwardingMode {
    #[default]
    #[serde(rename = "IPIP")]
    Ipip,
    #[serde(rename = "GUE")]
    Gue,
    None,
}

/// How connections are spread over the backends.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct Hashing {
    /// The size of the ring: a power of two from 256 to 131072. More slots follow the weights more closely
    /// and take 4 bytes each. Default: 65536.
    #[serde(default = "default_slots")]
    #[schemars(range(min = 256, max = 131072))]
    #[x_kube(validation = Rule::new("self in [256, 512, 1024, 2048, 4096, 8192, 16384, 32768, 65536, 131072]")
        .message("slots is not a power of two: write 256, 512, 1024, 2048, 4096, 8192, 16384, 32768, 65536 \
            or 131072"))]
    pub slots: u32,
    /// None hashes addresses and ports. ClientIP hashes only the client's address, so that all its connections reach one
    /// backend. Default: None, or the sessionAffinity of backends.service.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub affinity: Option<Affinity>,
}

impl Default for Hashing {
    fn default() -> Self {
        Self { slots: default_slots(), affinity: None }
    }
}

const fn default_slots() -> u32 {
    65536
}

/// The part of a packet that selects its backend.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq)]
#[schemars(inline)]
pub enum Affinity {
    None,
    #[serde(rename = "ClientIP")]
    ClientIp,
}

/// How long a backend keeps its flows after their ring slots have moved.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct Draining {
    /// The time for which established TCP connections stay on their backend, 0s to 24h. 0s moves them at once. With any other value, a Service's connections stay until they end. Default: until they end, or 15m unless all static backends have an agent and a health check.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tcp_timeout: Option<DrainTimeout>,
    /// The time for which UDP flows stay on their backend, 0s to 24h. 0s moves them at once. With any other value, a Service's answered sessions stay until they end. Default: until they end, or 30s unless all static backends have an agent and a health check.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub udp_timeout: Option<DrainTimeout>,
}

text_type! {
    /// A duration in Go syntax from `"0s"` to `"24h"`.
    DrainTimeout, {
        "type": "string",
        "maxLength": 16,
        "x-kubernetes-validations": [{
            "rule": "self.matches('^([0-9]{1,5}(ms|s|m|h)){1,3}$') && duration(self) <= duration('24h')",
            "messageExpression": "'\"' + self + '\" is not a time from 0s to 24h: write \"0s\", \"30s\" or \"15m\"'"
        }]
    }
}
