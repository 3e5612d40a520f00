//! Reads the address pools of Cilium and Calico, and their settings that conflict with XDP.
//!
//! The operator polls them, because Calico's CRD is absent from most clusters and the settings rarely change.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::time::Duration;

use ipnet::IpNet;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::Client;
use kube::api::{Api, ApiResource, DynamicObject, GroupVersionKind, ListParams};
use sluice_index::{CiliumXdp, CniSettings};
use tokio::sync::{mpsc, watch};
use tokio::time::{sleep, timeout};

const INTERVAL: Duration = Duration::from_secs(15);
const TIMEOUT: Duration = Duration::from_secs(10);
/// The namespaces in which Cilium is usually installed.
const CILIUM_NAMESPACES: [&str; 3] = ["kube-system", "cilium", "cilium-system"];
/// Calico's API groups with their versions, in the order in which they are tried.
///
/// The second has Calico's native CRDs. Where the first has objects, Calico's own API server may serve the second. That server is a pod,
/// and an allow-list could cut it off until the pools are known.
const CALICO_APIS: [(&str, &str); 2] = [("crd.projectcalico.org", "v1"), ("projectcalico.org", "v3")];

/// The pod networks that each source had when it was last readable.
#[derive(Default)]
struct Pools {
    cilium_config: Vec<IpNet>,
    calico: Vec<IpNet>,
    cilium: Vec<IpNet>,
}

/// Returns the data of the ConfigMap `cilium-config`, or `None` without Cilium.
pub async fn cilium_config(client: &Client) -> kube::Result<Option<BTreeMap<String, String>>> {
    for namespace in CILIUM_NAMESPACES {
        let api = Api::<ConfigMap>::namespaced(client.clone(), namespace);
        if let Some(config_map) = api.get_opt("cilium-config").await? {
            return Ok(Some(config_map.data.unwrap_or_default()));
        }
    }
    Ok(None)
}

/// Returns the `spec` of the FelixConfiguration `default`, or `None` without Calico.
pub async fn felix_config(client: &Client) -> kube::Result<Option<serde_json::Value>> {
    for (group, version) in CALICO_APIS {
        let resource = ApiResource::from_gvk(&GroupVersionKind::gvk(group, version, "FelixConfiguration"));
        match Api::<DynamicObject>::all_with(client.clone(), &resource).get("default").await {
            Ok(config) => return Ok(Some(config.data["spec"].clone())),
            // The answer for a missing CRD is not a Status object, so `get_opt` does not recognise it.
            Err(kube::Error::Api(status)) if status.code == 404 => {}
            Err(error) => return Err(error),
        }
    }
    Ok(None)
}

/// Whether Felix removes other XDP programs. `xdpEnabled` is on by default. The eBPF data plane does not use it.
pub fn felix_removes_xdp(spec: &serde_json::Value) -> bool {
    spec["xdpEnabled"] != false && spec["bpfEnabled"] != true
}

/// Polls until the receiver is dropped. The receiver sees a change after each attempt. An unreadable setting keeps its last value.
pub(super) fn poll(client: Client, changed: mpsc::Sender<()>) -> watch::Receiver<CniSettings> {
    let mut settings = CniSettings { pools_unread: true, ..CniSettings::default() };
    let (sender, receiver) = watch::channel(settings.clone());
    tokio::spawn(async move {
        let mut pools = Pools::default();
        let mut reported = Vec::new();
        while !sender.is_closed() {
            if let Ok(errors) = timeout(TIMEOUT, read(&client, &mut settings, &mut pools)).await {
                for error in errors.iter().filter(|error| !reported.contains(*error)) {
                    tracing::warn!(%error, "cannot read the CNI's settings, so policies get no warning about them, and allowCluster may miss its pools");
                }
                reported = errors;
            }
            let previous = sender.send_replace(settings.clone());
            if previous != settings {
                let _ = changed.try_send(());
            }
            sleep(INTERVAL).await;
        }
    });
    receiver
}

/// Returns the `spec` of each object of a kind, or none if the cluster lacks its CRD.
async fn specs(
    client: &Client,
    group: &str,
    version: &str,
    kind: &str,
) -> kube::Result<Vec<serde_json::Value>> {
    let resource = ApiResource::from_gvk(&GroupVersionKind::gvk(group, version, kind));
    match Api::<DynamicObject>::all_with(client.clone(), &resource).list(&ListParams::default()).await {
        Err(kube::Error::Api(status)) if status.code == 404 => Ok(Vec::new()),
        listed => Ok(listed?.iter().map(|object| object.data["spec"].clone()).collect()),
    }
}

/// Returns the networks of Calico's IPPools. A disabled IPPool can still have pods.
async fn calico_pools(client: &Client) -> kube::Result<Vec<IpNet>> {
    for (group, version) in CALICO_APIS {
        let pools = specs(client, group, version, "IPPool").await?;
        if !pools.is_empty() {
            let for_pods =
                pools.iter().filter(|pool| pool["allowedUses"] != serde_json::json!(["LoadBalancer"]));
            return Ok(for_pods.filter_map(|pool| network(&pool["cidr"])).collect());
        }
    }
    Ok(Vec::new())
}

/// Returns the networks of Cilium's pool objects.
async fn cilium_pools(client: &Client) -> kube::Result<Vec<IpNet>> {
    let pools = specs(client, "cilium.io", "v2alpha1", "CiliumPodIPPool").await?;
    let lists = pools.iter().flat_map(|pool| ["ipv4", "ipv6"].map(|family| pool[family]["cidrs"].as_array()));
    Ok(lists.flatten().flatten().filter_map(network).collect())
}

fn network(cidr: &serde_json::Value) -> Option<IpNet> {
    cidr.as_str()?.parse().ok()
}

/// Returns the networks of Cilium's default IPAM mode.
fn cluster_pools(config: &BTreeMap<String, String>) -> Vec<IpNet> {
    let is_used = config.get("ipam").is_none_or(|mode| mode == "cluster-pool");
    if !is_used {
        return Vec::new();
    }
    let lists =
        ["cluster-pool-ipv4-cidr", "cluster-pool-ipv6-cidr"].into_iter().filter_map(|key| config.get(key));
    lists.flat_map(|list| list.split([' ', ','])).filter_map(|cidr| cidr.parse().ok()).collect()
}

/// Updates the settings that are readable, and returns the errors of the others.
async fn read(client: &Client, settings: &mut CniSettings, pools: &mut Pools) -> Vec<String> {
    let (config, felix, calico, cilium) =
        tokio::join!(cilium_config(client), felix_config(client), calico_pools(client), cilium_pools(client));
    let mut errors = Vec::new();
    match config {
        Ok(config) => {
            settings.cilium = config.as_ref().and_then(CiliumXdp::of);
            pools.cilium_config = config.as_ref().map_or_default(cluster_pools);
        }
        Err(error) => errors.push(error),
    }
    match calico {
        Ok(networks) => pools.calico = networks,
        Err(error) => errors.push(error),
    }
    match cilium {
        Ok(networks) => pools.cilium = networks,
        Err(error) => errors.push(error),
    }
    settings.pools = pools.cilium_config.iter().chain(&pools.calico).chain(&pools.cilium).copied().collect();
    // Forbidden pools count as read, because a missing permission can last. While pools are unread, the index keeps all earlier
    // `clusterNetworks`, even those that a user has removed.
    if errors.iter().all(is_forbidden) {
        settings.pools_unread = false;
    }
    match felix {
        Ok(spec) => settings.calico_removes_xdp = spec.as_ref().is_some_and(felix_removes_xdp),
        Err(error) => errors.push(error),
    }
    errors.iter().map(super::api_error::message).collect()
}

fn is_forbidden(error: &kube::Error) -> bool {
    matches!(error, kube::Error::Api(status) if status.code == 403)
}
