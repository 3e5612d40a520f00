//! Publishes this replica's address in a ConfigMap, so that agents and other replicas can find it without DNS.

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use anyhow::Context;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::Client;
use kube::api::{Api, Patch, PatchParams};
use serde_json::json;
use tokio::time::{sleep, timeout};

use crate::args::RunArgs;

/// Created empty by the chart. Keys are the replicas' host names, values are `IP:PORT`.
const CONFIG_MAP: &str = "sluice-operator-addresses";
/// Interval at which the mounted ConfigMap is checked, in case it was emptied or recreated.
const CHECK_INTERVAL: Duration = Duration::from_secs(30);
const RETRY_INTERVAL: Duration = Duration::from_secs(5);
const CALL_TIMEOUT: Duration = Duration::from_secs(5);

pub struct OwnAddress {
    maps: Api<ConfigMap>,
    host: String,
    address: String,
    /// This replica's entry in the mounted ConfigMap.
    file: PathBuf,
}

impl OwnAddress {
    /// Returns `None` unless `--replica`, `--pod-ip` and `--operator-addresses` are all set.
    pub fn new(client: Client, args: &RunArgs) -> Option<OwnAddress> {
        let (host, address) = entry(args.replica.as_ref()?, args.pod_ip?)?;
        let file = args.operator_addresses.as_ref()?.join(&host);
        Some(OwnAddress { maps: Api::namespaced(client, &args.namespace), host, address, file })
    }

    /// Publishes the address, and again whenever the mounted ConfigMap lacks it. Never returns.
    pub async fn keep_published(self) {
        loop {
            while let Err(error) = self.publish().await {
                let error = format!("{error:#}");
                tracing::warn!(error, "cannot publish this replica's address; it can be found only by DNS");
                sleep(RETRY_INTERVAL).await;
            }
            sleep(CHECK_INTERVAL).await;
            while tokio::fs::read_to_string(&self.file).await.is_ok_and(|found| found == self.address) {
                sleep(CHECK_INTERVAL).await;
            }
        }
    }

    async fn publish(&self) -> anyhow::Result<()> {
        let patch = Patch::Merge(json!({"data": {&self.host: &self.address}}));
        let parameters =
            PatchParams { field_manager: Some("sluice-operator".to_owned()), ..PatchParams::default() };
        let patched = timeout(CALL_TIMEOUT, self.maps.patch(CONFIG_MAP, &parameters, &patch)).await;
        patched.context("the API server is not responding")??;
        Ok(())
    }
}

/// Returns the ConfigMap key and value for the replica `HOST:PORT`.
fn entry(replica: &str, ip: IpAddr) -> Option<(String, String)> {
    let (host, port) = replica.rsplit_once(':')?;
    Some((host.to_owned(), SocketAddr::new(ip, port.parse().ok()?).to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entry_maps_the_host_name_to_a_socket_address() {
        for (ip, address) in [("192.0.2.1", "192.0.2.1:9443"), ("2001:db8::1", "[2001:db8::1]:9443")] {
            let found = entry("operator-0.svc:9443", ip.parse().unwrap());
            assert_eq!(found, Some(("operator-0.svc".to_owned(), address.to_owned())));
        }
    }
}
