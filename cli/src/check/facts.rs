//! Reads what the checks need from the API server.

use std::collections::BTreeMap;
use std::fmt::Debug;

use anyhow::Context;
use k8s_openapi::api::apps::v1::{DaemonSet, Deployment, StatefulSet};
use k8s_openapi::api::core::v1::{
    ConfigMap, Namespace, Node, PersistentVolume, PersistentVolumeClaim, Service,
};
use k8s_openapi::api::storage::v1::{CSIDriver, StorageClass};
use kube::api::{Api, ListParams};
use kube::{Client, Resource};
use serde::de::DeserializeOwned;
use serde_json::Value;
use sluice_source::kubernetes::cni;

use crate::http_status::FORBIDDEN;

const SLUICE_LABEL: &str = "app.kubernetes.io/name=sluice";

/// A fact, or the reason why it is unreadable.
pub type Fact<T> = Result<T, String>;

pub struct Facts {
    /// The name of Sluice's namespace.
    pub namespace: String,
    /// The API server's version, such as `v1.34.3`.
    pub version: String,
    pub nodes: Fact<Vec<Node>>,
    /// Of all namespaces.
    pub daemon_sets: Fact<Vec<DaemonSet>>,
    pub services: Fact<Vec<Service>>,
    pub cilium: Fact<Option<BTreeMap<String, String>>>,
    /// The `spec` of Calico's FelixConfiguration.
    pub felix: Fact<Option<Value>>,
    /// kube-proxy's configuration, as kubeadm stores it.
    pub kube_proxy: Fact<Option<Value>>,
    pub storage_classes: Fact<Vec<StorageClass>>,
    pub volumes: Fact<Vec<PersistentVolume>>,
    pub csi_drivers: Fact<Vec<CSIDriver>>,
    /// `None` if Sluice's namespace does not exist.
    pub namespace_labels: Fact<Option<BTreeMap<String, String>>>,
    /// The operator's pods, if Sluice is installed.
    pub operator: Fact<Option<PodCounts>>,
    pub claims: Fact<Vec<PersistentVolumeClaim>>,
}

#[derive(Clone, Copy, Default)]
pub struct PodCounts {
    pub ready: i32,
    pub wanted: i32,
}

impl Facts {
    /// Fails only if the API server does not answer.
    pub async fn read(client: &Client, namespace: &str) -> anyhow::Result<Facts> {
        let version = client.apiserver_version().await.context("cannot reach the API server")?.git_version;
        let all = ListParams::default();
        let of_sluice = ListParams::default().labels(SLUICE_LABEL);
        let namespace_object = Api::<Namespace>::all(client.clone()).get_opt(namespace).await;
        let namespace_labels =
            namespace_object.map(|object| object.map(|object| object.metadata.labels.unwrap_or_default()));
        Ok(Facts {
            namespace: namespace.to_owned(),
            version,
            nodes: list(Api::all(client.clone()), &all).await,
            daemon_sets: list(Api::all(client.clone()), &all).await,
            services: list(Api::all(client.clone()), &all).await,
            cilium: fact("the ConfigMap cilium-config", cni::cilium_config(client).await),
            felix: fact("the FelixConfiguration default", cni::felix_config(client).await),
            kube_proxy: kube_proxy_config(client).await,
            storage_classes: list(Api::all(client.clone()), &all).await,
            volumes: list(Api::all(client.clone()), &all).await,
            csi_drivers: list(Api::all(client.clone()), &all).await,
            namespace_labels: fact("the namespace", namespace_labels),
            operator: operator_pods(client, namespace, &of_sluice).await,
            claims: list(Api::namespaced(client.clone(), namespace), &of_sluice).await,
        })
    }
}

/// The operator is a StatefulSet or a Deployment.
async fn operator_pods(client: &Client, namespace: &str, of_sluice: &ListParams) -> Fact<Option<PodCounts>> {
    let mut stateful_sets =
        list::<StatefulSet>(Api::namespaced(client.clone(), namespace), of_sluice).await?;
    if let Some(set) = stateful_sets.pop() {
        let ready = set.status.unwrap_or_default().ready_replicas.unwrap_or(0);
        let wanted = set.spec.unwrap_or_default().replicas.unwrap_or(1);
        return Ok(Some(PodCounts { ready, wanted }));
    }

    let mut deployments = list::<Deployment>(Api::namespaced(client.clone(), namespace), of_sluice).await?;
    let Some(deployment) = deployments.pop() else { return Ok(None) };
    let ready = deployment.status.unwrap_or_default().ready_replicas.unwrap_or(0);
    let wanted = deployment.spec.unwrap_or_default().replicas.unwrap_or(1);
    Ok(Some(PodCounts { ready, wanted }))
}

async fn list<K: Resource<DynamicType = ()> + Clone + Debug + DeserializeOwned>(
    api: Api<K>,
    params: &ListParams,
) -> Fact<Vec<K>> {
    fact(&K::plural(&()), api.list(params).await).map(|list| list.items)
}

async fn kube_proxy_config(client: &Client) -> Fact<Option<Value>> {
    let response = Api::<ConfigMap>::namespaced(client.clone(), "kube-system").get_opt("kube-proxy").await;
    let config_map = fact("the ConfigMap kube-proxy", response)?;
    let Some(text) = config_map.and_then(|config_map| config_map.data?.remove("config.conf")) else {
        return Ok(None);
    };
    match serde_saphyr::from_str(&text) {
        Ok(config) => Ok(Some(config)),
        Err(_) => Err("config.conf in the ConfigMap kube-proxy is not YAML".to_owned()),
    }
}

pub fn fact<T>(subject: &str, result: kube::Result<T>) -> Fact<T> {
    result.map_err(|error| match error {
        kube::Error::Api(status) if status.code == FORBIDDEN => format!("you may not read {subject}"),
        kube::Error::Api(status) => format!("cannot read {subject}: {}", status.message),
        other => format!("cannot read {subject}: {other}"),
    })
}
