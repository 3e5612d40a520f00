//! Decodes an EndpointSlice, and counts its endpoints on each node.

use std::collections::BTreeMap;

use kube::api::ObjectMeta;
use kube::{Resource, ResourceExt};
use serde::Deserialize;
use sluice_index::Endpoints;

pub const SERVICE_LABEL: &str = "kubernetes.io/service-name";

/// The fields of an EndpointSlice that are decoded.
#[derive(Clone, Debug, Deserialize, Resource)]
#[resource(inherit = k8s_openapi::api::discovery::v1::EndpointSlice)]
#[serde(rename_all = "camelCase")]
pub struct Slice {
    metadata: ObjectMeta,
    address_type: String,
    endpoints: Option<Vec<Endpoint>>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Endpoint {
    node_name: Option<String>,
    conditions: Conditions,
    target_ref: TargetRef,
}

#[derive(Clone, Debug, Default, Deserialize)]
struct Conditions {
    ready: Option<bool>,
    serving: Option<bool>,
    terminating: Option<bool>,
}

#[derive(Clone, Debug, Default, Deserialize)]
struct TargetRef {
    uid: Option<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Summary {
    pub service: String,
    pub is_ipv6: bool,
    pub nodes: Endpoints,
    /// By uid, the node of each pod that is ready and not terminating.
    ready_pods: BTreeMap<String, String>,
    /// The uids of the deleted pods that the slice still lists as ready.
    deleted_pods: Vec<String>,
}

impl Slice {
    /// Counts the endpoints on each node. Returns `None` for a slice of host names, or one without a Service.
    ///
    /// Unset conditions have the defaults of the EndpointSlice API. The deleted pods of the `previous` summary stay deleted.
    pub fn summary(&self, previous: Option<&Summary>) -> Option<Summary> {
        if self.address_type == "FQDN" {
            return None;
        }
        let service = self.labels().get(SERVICE_LABEL)?.clone();
        let mut summary = Summary { service, is_ipv6: self.address_type == "IPv6", ..Summary::default() };
        for Endpoint { node_name, conditions, target_ref } in self.endpoints.iter().flatten() {
            let node = node_name.clone().unwrap_or_default();
            let is_terminating = conditions.terminating == Some(true);
            let counts = summary.nodes.entry(node.clone()).or_default();
            if conditions.ready != Some(false) {
                counts.ready += 1;
                // With `publishNotReadyAddresses`, a terminating pod stays ready.
                if !is_terminating && let Some(uid) = &target_ref.uid {
                    summary.ready_pods.insert(uid.clone(), node);
                }
            } else if conditions.serving != Some(false) && is_terminating {
                counts.terminating += 1;
            }
        }
        for uid in previous.iter().flat_map(|previous| &previous.deleted_pods) {
            summary.note_deletion(uid);
        }
        Some(summary)
    }
}

impl Summary {
    /// Counts the pod as terminating. Returns true if it counted as ready.
    pub fn note_deletion(&mut self, uid: &str) -> bool {
        let Some((uid, node)) = self.ready_pods.remove_entry(uid) else { return false };
        let counts = self.nodes.entry(node).or_default();
        counts.ready -= 1;
        counts.terminating += 1;
        self.deleted_pods.push(uid);
        true
    }

    /// Returns the fields that readers depend on.
    pub fn counts(&self) -> (&str, bool, &Endpoints) {
        (&self.service, self.is_ipv6, &self.nodes)
    }
}
