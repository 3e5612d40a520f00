//! The fields of a Node that the operator reads. The rest, such as its list of images, is not decoded or kept.

use std::net::IpAddr;

use ipnet::IpNet;
use kube::Resource;
use kube::api::ObjectMeta;
use serde::Deserialize;

#[derive(Clone, Debug, Deserialize, Resource)]
#[resource(inherit = k8s_openapi::api::core::v1::Node)]
pub struct Node {
    metadata: ObjectMeta,
    #[serde(default)]
    spec: Spec,
    #[serde(default)]
    status: Status,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
struct Spec {
    #[serde(rename = "podCIDRs")]
    pod_cidrs: Vec<String>,
    unschedulable: bool,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
struct Status {
    addresses: Vec<Address>,
}

#[derive(Clone, Debug, Deserialize)]
struct Address {
    #[serde(default, rename = "type")]
    kind: String,
    address: String,
}

impl Node {
    /// Returns the IP addresses in the status, without its host names.
    pub fn addresses(&self) -> Vec<IpAddr> {
        self.status.addresses.iter().filter_map(|entry| entry.address.parse().ok()).collect()
    }

    pub fn internal_address(&self) -> Option<IpAddr> {
        let internal = self.status.addresses.iter().filter(|entry| entry.kind == "InternalIP");
        internal.map(|entry| &entry.address).find_map(|address| address.parse().ok())
    }

    pub fn pod_ranges(&self) -> Vec<IpNet> {
        self.spec.pod_cidrs.iter().filter_map(|cidr| cidr.parse().ok()).collect()
    }

    pub fn is_cordoned(&self) -> bool {
        self.spec.unschedulable
    }
}
