//! Lists Sluice's pods, and reads their node and readiness.

use std::time::Duration;

use anyhow::Context;
use k8s_openapi::api::core::v1::Pod;
use kube::api::{Api, ListParams};

pub const COMPONENT: &str = "app.kubernetes.io/component";
pub const POLL_INTERVAL: Duration = Duration::from_millis(250);

pub async fn pods_of(pods: &Api<Pod>, component: &str) -> anyhow::Result<Vec<Pod>> {
    let of_component = ListParams::default().labels(&format!("{COMPONENT}={component}"));
    Ok(pods.list(&of_component).await.context("reading pods")?.items)
}

/// Returns the pod's node. For an unscheduled pod, reads the node affinity that the DaemonSet controller sets.
pub fn node_of(pod: &Pod) -> Option<String> {
    let spec = pod.spec.as_ref()?;
    if let Some(node) = &spec.node_name {
        return Some(node.clone());
    }
    let affinity = spec.affinity.as_ref()?.node_affinity.as_ref()?;
    let required = affinity.required_during_scheduling_ignored_during_execution.as_ref()?;
    let field = required.node_selector_terms.first()?.match_fields.as_ref()?.first()?;
    field.values.as_ref()?.first().cloned()
}

pub fn is_ready(pod: &Pod) -> bool {
    let conditions = pod.status.as_ref().and_then(|status| status.conditions.as_ref());
    conditions.into_iter().flatten().any(|condition| condition.type_ == "Ready" && condition.status == "True")
}
