//! Stops an operator whose pod Kubernetes has replaced. Usually the kubelet does that, but it may be dead.

use std::time::Duration;

use k8s_openapi::api::core::v1::Pod;
use kube::api::{Api, ListParams};
use kube::{Client, ResourceExt};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::args::RunArgs;

const INTERVAL: Duration = Duration::from_secs(5);

/// Cancels `stop` once this pod is being deleted and another operator pod runs.
///
/// Only a single replica without a volume has a replacement that waits for its Lease. It keeps serving until that pod runs.
pub async fn stop_when_replaced(client: Client, args: RunArgs, stop: CancellationToken) {
    if !args.can_move() {
        return;
    }
    let Some(own_name) = args.state.pod else { return };
    let pods = Api::<Pod>::namespaced(client, &args.namespace);
    let operators = ListParams::default().labels("app.kubernetes.io/component=operator");
    let is_deleted = |pod: &Pod| pod.metadata.deletion_timestamp.is_some();
    let is_running =
        |pod: &Pod| pod.status.as_ref().is_some_and(|status| status.phase.as_deref() == Some("Running"));
    loop {
        sleep(INTERVAL).await;
        if let Ok(Ok(listed)) = timeout(INTERVAL, pods.list(&operators)).await
            && listed.iter().any(|pod| pod.name_any() == own_name && is_deleted(pod))
            && listed.iter().any(|pod| is_running(pod) && !is_deleted(pod))
        {
            tracing::warn!("Kubernetes has replaced this pod, so the operator exits");
            stop.cancel();
            return;
        }
    }
}
