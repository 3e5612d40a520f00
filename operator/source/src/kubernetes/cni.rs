//! Reads the settings of Cilium and Calico that conflict with XDP.
//!
//! The operator polls them, because Calico's CRD is absent from most clusters and the settings rarely change.

use std::collections::BTreeMap;
use std::time::Duration;

use k8s_openapi::api::core::v1::ConfigMap;
use kube::Client;
use kube::api::{Api, ApiResource, DynamicObject, GroupVersionKind};
use sluice_index::{CiliumXdp, CniSettings};
use tokio::sync::{mpsc, watch};
use tokio::time::{sleep, timeout};

const INTERVAL: Duration = Duration::from_secs(15);
const TIMEOUT: Duration = Duration::from_secs(10);
/// The namespaces in which Cilium is usually installed.
const CILIUM_NAMESPACES: [&str; 3] = ["kube-system", "cilium", "cilium-system"];

/// Returns the data of the ConfigMap `cilium-config`, or `None` without Cilium.
pub async fn cilium_config(client: &Client) -> kube::Result<Option<BTreeMap<String, String>>> {
    for namespace in CILIUM_NAMESPACES {
        if let Some(found) =
            Api::<ConfigMap>::namespaced(client.clone(), namespace).get_opt("cilium-config").await?
        {
            return Ok(Some(found.data.unwrap_or_default()));
        }
    }
    Ok(None)
}

/// Returns the `spec` of the FelixConfiguration `default`, or `None` without Calico.
pub async fn felix_config(client: &Client) -> kube::Result<Option<serde_json::Value>> {
    let kind = GroupVersionKind::gvk("crd.projectcalico.org", "v1", "FelixConfiguration");
    let api: Api<DynamicObject> =
        Api::all_with(client.clone(), &ApiResource::from_gvk_with_plural(&kind, "felixconfigurations"));
    match api.get("default").await {
        Ok(found) => Ok(Some(found.data["spec"].clone())),
        // The answer for a missing CRD is no Status object, so `get_opt` does not recognise it.
        Err(kube::Error::Api(status)) if status.code == 404 => Ok(None),
        Err(error) => Err(error),
    }
}

/// `xdpEnabled` is on by default. The eBPF data plane does not use it.
pub fn felix_removes_xdp(spec: &serde_json::Value) -> bool {
    spec["xdpEnabled"] != false && spec["bpfEnabled"] != true
}

/// Polls until the receiver is dropped. The value is `None` until the first attempt ends. An unreadable setting keeps its last value.
pub(super) fn poll(client: Client, changed: mpsc::Sender<()>) -> watch::Receiver<Option<CniSettings>> {
    let (sender, receiver) = watch::channel(None);
    tokio::spawn(async move {
        let (mut settings, mut reported) = (CniSettings::default(), Vec::new());
        while !sender.is_closed() {
            if let Ok(errors) = timeout(TIMEOUT, read(&client, &mut settings)).await {
                for error in errors.iter().filter(|error| !reported.contains(*error)) {
                    tracing::warn!(%error, "cannot read the CNI's settings, so policies get no warning about them");
                }
                reported = errors;
            }
            if sender.send_replace(Some(settings.clone())).as_ref() != Some(&settings) {
                _ = changed.try_send(());
            }
            sleep(INTERVAL).await;
        }
    });
    receiver
}

/// Returns the errors.
async fn read(client: &Client, settings: &mut CniSettings) -> Vec<String> {
    let (cilium, felix) = tokio::join!(cilium_config(client), felix_config(client));
    let cilium = cilium.map(|config| settings.cilium = config.as_ref().and_then(CiliumXdp::of));
    let felix = felix.map(|spec| settings.calico_removes_xdp = spec.as_ref().is_some_and(felix_removes_xdp));
    let message =
        |error| if let kube::Error::Api(status) = error { status.message } else { error.to_string() };
    [cilium, felix].into_iter().filter_map(Result::err).map(message).collect()
}
