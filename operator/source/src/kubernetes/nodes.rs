//! The fields of a Node that the operator reads. The rest, such as its list of images, is not decoded or kept.

use std::net::IpAddr;

use ipnet::IpNet;
use kube::api::ObjectMeta;
use kube::{Resource, ResourceExt};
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
    #[serde(rename = "providerID")]
    provider_id: Option<String>,
    unschedulable: bool,
    taints: Vec<Taint>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
struct Taint {
    key: String,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
struct Status {
    #[serde(rename = "nodeInfo")]
    info: Info,
    addresses: Vec<Address>,
    conditions: Vec<Condition>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
struct Condition {
    #[serde(rename = "type")]
    kind: String,
    status: String,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Info {
    kubelet_version: String,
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

    pub fn provider_id(&self) -> Option<String> {
        self.spec.provider_id.clone()
    }

    pub fn pod_ranges(&self) -> Vec<IpNet> {
        self.spec.pod_cidrs.iter().filter_map(|cidr| sluice_plan::lenient_prefix(cidr)).collect()
    }

    /// Returns the ports of RKE2's supervisor, of k0s' konnectivity server and join API, or of MicroK8s' dqlite and cluster agent.
    pub fn join_ports(&self) -> &'static [u16] {
        match &self.status.info.kubelet_version {
            version if version.contains("+rke2") => &[9345],
            version if version.contains("+k0s") => &[8132, 9443],
            _ if self.labels().contains_key("microk8s.io/cluster") => &[19001, 25000],
            _ => &[],
        }
    }

    /// Whether the node is cordoned or about to be removed. The cluster autoscaler taints a node instead of cordoning it.
    pub fn is_cordoned(&self) -> bool {
        let is_scaled_down =
            self.spec.taints.iter().any(|taint| taint.key == "ToBeDeletedByClusterAutoscaler");
        self.spec.unschedulable || is_scaled_down || self.metadata.deletion_timestamp.is_some()
    }

    /// Whether the kubelet or the CNI reports a failure, or the kubelet is silent.
    pub fn is_unready(&self) -> bool {
        self.lacks_pod_network()
            || self
                .status
                .conditions
                .iter()
                .any(|Condition { kind, status }| kind == "Ready" && status != "True")
    }

    pub fn lacks_pod_network(&self) -> bool {
        let mut conditions = self.status.conditions.iter();
        conditions.any(|Condition { kind, status }| kind == "NetworkUnavailable" && status == "True")
    }
}
