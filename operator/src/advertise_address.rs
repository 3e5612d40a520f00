//! Publishes this replica's address in a ConfigMap, so that agents and other replicas can find it without DNS.
//!
//! Kubelets deliver a change after up to 90 s. A single replica therefore also publishes the addresses that its successor may have.

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::Client;
use kube::api::{Api, Patch, PatchParams};
use serde_json::json;
use sluice_index::Desired;
use tokio::fs::read_to_string;
use tokio::sync::watch;
use tokio::time::{Instant, interval_at, sleep, timeout};

use crate::args::RunArgs;

/// Created empty by the chart. Keys are the replicas' host names, values are `IP:PORT`.
const CONFIG_MAP: &str = "sluice-operator-addresses";
/// The key whose value has one `IP:PORT` for each node.
const CANDIDATES: &str = "candidates";
/// An agent that has lost the operator dials every candidate, and adds it to its failsafe.
const MAX_CANDIDATES: usize = 256;
/// Interval at which the mounted ConfigMap is checked, in case it was emptied or recreated.
const CHECK_INTERVAL: Duration = Duration::from_secs(30);
const RETRY_INTERVAL: Duration = Duration::from_secs(5);
const CALL_TIMEOUT: Duration = Duration::from_secs(5);

pub struct OwnAddress {
    maps: Api<ConfigMap>,
    host: String,
    address: SocketAddr,
    desired: watch::Receiver<Arc<Desired>>,
    is_single: bool,
    /// This replica's entry in the mounted ConfigMap.
    file: PathBuf,
}

impl OwnAddress {
    /// Returns `None` unless `--replica`, `--pod-ip` and `--operator-addresses` are all set.
    pub fn new(client: Client, args: &RunArgs, desired: watch::Receiver<Arc<Desired>>) -> Option<OwnAddress> {
        let (host, address) = entry(args.replica.as_ref()?, args.pod_ip?)?;
        let file = args.operator_addresses.as_ref()?.join(&host);
        let maps = Api::namespaced(client, &args.namespace);
        Some(OwnAddress { maps, host, address, desired, is_single: args.replicas.len() == 1, file })
    }

    /// Publishes the addresses, and again whenever the nodes change or the mounted ConfigMap lacks this replica. Never returns.
    pub async fn keep_published(mut self) {
        loop {
            let candidates = self.candidates();
            while let Err(error) = self.publish(candidates.as_deref()).await {
                let error = format!("{error:#}");
                tracing::warn!(error, "cannot publish this replica's address; it can be found only by DNS");
                sleep(RETRY_INTERVAL).await;
            }
            let mut checks = interval_at(Instant::now() + CHECK_INTERVAL, CHECK_INTERVAL);
            while self.candidates() == candidates {
                tokio::select! {
                    Ok(()) = self.desired.changed() => {}
                    _ = checks.tick() => {
                        let mounted = read_to_string(&self.file).await.ok();
                        if mounted != Some(self.address.to_string()) {
                            break;
                        }
                    }
                }
            }
        }
    }

    /// Returns the addresses that this replica's successor may have, one on each line, or `None` while the nodes are unknown.
    ///
    /// Only a single replica in its node's network has candidates.
    fn candidates(&self) -> Option<String> {
        let desired = self.desired.borrow();
        if !desired.synced {
            return None;
        }
        let nodes = desired.nodes.as_ref()?.values();
        let can_move = self.is_single
            && nodes.len() <= MAX_CANDIDATES
            && nodes.clone().any(|node| node.addresses.contains(&self.address.ip()));
        if !can_move {
            return Some(String::new());
        }
        let addresses = nodes.filter_map(|node| node.internal_address);
        Some(addresses.map(|ip| format!("{}\n", SocketAddr::new(ip, self.address.port()))).collect())
    }

    async fn publish(&self, candidates: Option<&str>) -> anyhow::Result<()> {
        let mut data = json!({&self.host: self.address});
        if let Some(candidates) = candidates {
            data[CANDIDATES] = candidates.into();
        }
        let patch = Patch::Merge(json!({"data": data}));
        let parameters =
            PatchParams { field_manager: Some("sluice-operator".to_owned()), ..PatchParams::default() };
        let patched = timeout(CALL_TIMEOUT, self.maps.patch(CONFIG_MAP, &parameters, &patch)).await;
        patched.context("the API server is not responding")??;
        Ok(())
    }
}

/// Returns the ConfigMap key and value for the replica `HOST:PORT`.
fn entry(replica: &str, ip: IpAddr) -> Option<(String, SocketAddr)> {
    let (host, port) = replica.rsplit_once(':')?;
    Some((host.to_owned(), SocketAddr::new(ip, port.parse().ok()?)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entry_maps_the_host_name_to_a_socket_address() {
        for (ip, address) in [("192.0.2.1", "192.0.2.1:9443"), ("2001:db8::1", "[2001:db8::1]:9443")] {
            let found = entry("operator-0.svc:9443", ip.parse().unwrap());
            assert_eq!(found, Some(("operator-0.svc".to_owned(), address.parse().unwrap())));
        }
    }
}
