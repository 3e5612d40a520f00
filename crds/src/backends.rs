//! The backends of a load balancer: a static list, or the nodes of a Service.

use kube::KubeSchema;
use serde::{Deserialize, Serialize};

use crate::IpAddress;

/// The most backends of one balancer.
pub const MAX_BACKENDS: usize = 4096;
/// The largest weight of a backend.
pub const MAX_WEIGHT: u16 = 256;

/// The source of the backends. Exactly one field is set.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
#[x_kube(validation = Rule::new("has(self.static) != has(self.service)")
    .message("needs exactly one source: write static or service"))]
pub struct Backends {
    /// Backends by address. Pod addresses are rejected: use service for pods.
    #[serde(rename = "static", default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = "MAX_BACKENDS"))]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["address".into()]))]
    pub listed: Option<Vec<StaticBackend>>,
    /// The nodes that run a Service's endpoints, weighted by their number of ready endpoints. kube-proxy on those nodes forwards
    /// to the pods, so every VIP must be a load balancer address or an external IP of the Service, and every port one of its
    /// ports.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub service: Option<ServiceBackends>,
}

/// A reference to a Service.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
pub struct ServiceBackends {
    /// The name of a Service in the load balancer's namespace.
    #[schemars(length(min = 1, max = 63), regex(pattern = r"^[a-z0-9]([-a-z0-9]*[a-z0-9])?$"))]
    pub name: String,
}

/// A server behind the virtual IPs.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct StaticBackend {
    /// The server's own address, which receives the encapsulated packets. It serves the VIPs of its own IP family, and those of
    /// a family that has no backend. If all VIPs are of one family, every backend serves them.
    pub address: IpAddress,
    /// The backend's relative share of the ring slots, 0 to 256. With 0, its slots move to other backends. Default: 1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0, max = "MAX_WEIGHT"))]
    pub weight: Option<u16>,
}

impl StaticBackend {
    /// The weight with its default filled in.
    pub fn weight(&self) -> u16 {
        self.weight.unwrap_or(1)
    }
}
