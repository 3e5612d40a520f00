use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::IpAddress;

/// How many backends a balancer may have.
pub const MAX_BACKENDS: usize = 256;

/// Where the backends come from.
#[derive(JsonSchema, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
#[schemars(inline)]
pub enum Backends {
    /// Backends by address.
    Static(
        #[schemars(
            length(min = 1, max = "MAX_BACKENDS"),
            extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["address"])
        )]
        Vec<StaticBackend>,
    ),
}

impl Default for Backends {
    fn default() -> Self {
        Self::Static(Vec::new())
    }
}

/// A server behind the virtual IPs.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct StaticBackend {
    /// The server's own address, which receives the encapsulated packets. It must have the IP family of a virtual IP.
    pub address: IpAddress,
    /// The backend's relative share of the ring slots, 0 to 256. With 0, its slots move to other backends. Default: 1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0, max = 256))]
    pub weight: Option<u16>,
}

impl StaticBackend {
    /// The weight with its default filled in.
    pub fn weight(&self) -> u16 {
        self.weight.unwrap_or(1)
    }
}
