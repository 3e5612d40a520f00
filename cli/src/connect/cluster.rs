//! Connects to the operator of the kubeconfig's cluster through the API server's port-forward.

mod api_server;
mod proxy;
mod tls_config;

use std::time::Duration;

use anyhow::{Context, anyhow, bail, ensure};
use k8s_openapi::api::core::v1::{ConfigMap, ContainerStatus, Pod};
use kube::api::{Api, ListParams};
use kube::config::{AuthInfo, KubeConfigOptions, Kubeconfig};
use kube::{Client, Config, ResourceExt};
use sluice_crds::printable;
use tonic::transport::{ClientTlsConfig, Endpoint};
use tower::service_fn;

use super::{Credentials, Operator, admin_client, keep_alive, tls};
use crate::args::Connection;
use api_server::ApiServer;

/// The operator's port if its pod names none.
const DEFAULT_PORT: u16 = 9443;
/// Published by the operator.
const CA_CONFIG_MAP: &str = "sluice-ca";
/// The time-out for each pod. A pod on a lost node never answers.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// Returns a client for the kubeconfig's cluster or, in a pod without a kubeconfig, for the pod's own.
pub async fn client(connection: &Connection) -> anyhow::Result<Client> {
    Ok(api_server(connection).await?.client)
}

async fn api_server(connection: &Connection) -> anyhow::Result<ApiServer> {
    let kubeconfig = match &connection.kubeconfig {
        Some(file) => Kubeconfig::read_from(file),
        None => Kubeconfig::read(),
    };
    let no_cluster_error = |error| {
        anyhow!(
            "found no cluster and no local operator: pass --kubeconfig, or --data or --pki for directory mode \
             ({error})"
        )
    };

    match kubeconfig {
        Ok(mut kubeconfig) => {
            ensure!(
                connection.as_user.is_none() || has_user(&kubeconfig, connection),
                "--as needs a kubeconfig context that has a user"
            );
            for user in &mut kubeconfig.auth_infos {
                impersonate(user.auth_info.get_or_insert_default(), connection);
            }
            let options =
                KubeConfigOptions { context: connection.context.clone(), ..KubeConfigOptions::default() };
            ApiServer::of_kubeconfig(kubeconfig, &options, |name| std::env::var(name).ok()).await
        }
        Err(error) if connection.kubeconfig.is_some() => Err(no_cluster_error(error)),
        Err(error) => {
            let mut config = Config::incluster().map_err(|_| no_cluster_error(error))?;
            impersonate(&mut config.auth_info, connection);
            ApiServer::new(config, None)
        }
    }
}

fn has_user(kubeconfig: &Kubeconfig, connection: &Connection) -> bool {
    let name = connection.context.as_ref().or(kubeconfig.current_context.as_ref());
    let context = kubeconfig.contexts.iter().find(|context| Some(&context.name) == name);
    let user = context.and_then(|named| named.context.as_ref()?.user.as_ref());
    kubeconfig.auth_infos.iter().any(|named| Some(&named.name) == user)
}

/// `--as` replaces any impersonation in the kubeconfig.
fn impersonate(auth: &mut AuthInfo, connection: &Connection) {
    if let Some(user) = &connection.as_user {
        auth.impersonate = Some(user.clone());
        auth.impersonate_groups = Some(connection.as_group.clone());
        auth.impersonate_uid = None;
        auth.impersonate_user_extra = None;
    }
}

/// Connects to any replica, because each forwards calls to the leader.
pub async fn connect(connection: &Connection) -> anyhow::Result<Operator> {
    let max_replicas = 1;
    let (mut operators, _) = connect_to(connection, max_replicas).await?;
    Ok(operators.remove(0))
}

/// Connects to every reachable replica. Without a leader, no replica can forward a call.
pub async fn connect_to_each(connection: &Connection) -> anyhow::Result<(Vec<Operator>, Vec<anyhow::Error>)> {
    connect_to(connection, usize::MAX).await
}

/// Connects to between one and `max_replicas` replicas. Also returns the errors of failed attempts.
async fn connect_to(
    connection: &Connection,
    max_replicas: usize,
) -> anyhow::Result<(Vec<Operator>, Vec<anyhow::Error>)> {
    let (dialer, pods) = dialer(connection).await?;
    let mut operators = Vec::new();
    let mut errors = Vec::new();
    for pod in &pods {
        match dialer.dial(pod).await {
            Ok(operator) => operators.push(operator),
            Err(error) => errors.push(error),
        }
        if operators.len() == max_replicas {
            break;
        }
    }
    if operators.is_empty()
        && let Some(error) = errors.pop()
    {
        return Err(error);
    }
    Ok((operators, errors))
}

/// Opens connections to the operator's pods.
struct Dialer {
    pods: Api<Pod>,
    tls: ClientTlsConfig,
    credentials: Credentials,
}

/// Returns a dialer and the running operator pods, of which there is at least one.
async fn dialer(connection: &Connection) -> anyhow::Result<(Dialer, Vec<Pod>)> {
    let server = api_server(connection).await?;
    let client = server.client.clone();
    let namespace = &connection.namespace;
    let ca = operator_ca(client.clone(), namespace).await?;
    let pods: Api<Pod> = Api::namespaced(client, namespace);
    let running = operator_pods(&pods, namespace).await?;
    let credentials = match std::env::var("SLUICE_TOKEN") {
        Ok(token) if !token.is_empty() => Credentials::default().with_token(&token)?,
        _ => server.credentials(&ca).await?,
    };
    Ok((Dialer { pods, tls: tls(&ca), credentials }, running))
}

/// Returns the CA certificates that the operator has published, as PEM.
async fn operator_ca(client: Client, namespace: &str) -> anyhow::Result<String> {
    let config_maps: Api<ConfigMap> = Api::namespaced(client, namespace);
    let response = config_maps.get_opt(CA_CONFIG_MAP).await;
    let config_map = response
        .with_context(|| format!("the operator's CA (ConfigMap {CA_CONFIG_MAP} in namespace {namespace})"))?;
    let Some(config_map) = config_map else {
        bail!(
            "namespace {namespace} has no ConfigMap {CA_CONFIG_MAP}: install Sluice, or name its namespace with --namespace"
        );
    };
    let Some(ca) = config_map.data.and_then(|mut data| data.remove("ca.crt")) else {
        bail!(
            "ConfigMap {CA_CONFIG_MAP} has no ca.crt: the operator has not started yet; see `kubectl get pods -n {namespace}`"
        );
    };
    Ok(ca)
}

impl Dialer {
    async fn dial(&self, pod: &Pod) -> anyhow::Result<Operator> {
        let exit_note =
            last_error(pod).map_or_default(|error| format!(", which has exited with: {}", printable(error)));
        let port = port(pod).unwrap_or(DEFAULT_PORT);
        let pods = self.pods.clone();
        let pod_name = pod.name_any();
        let connector = service_fn(move |_| {
            let pods = pods.clone();
            let pod_name = pod_name.clone();
            async move {
                let mut forward =
                    pods.portforward(&pod_name, &[port]).await.map_err(std::io::Error::other)?;
                let stream = forward
                    .take_stream(port)
                    .ok_or_else(|| std::io::Error::other("no port-forward stream"))?;
                Ok::<_, std::io::Error>(hyper_util::rt::TokioIo::new(stream))
            }
        });

        let endpoint = Endpoint::from_static("https://sluice-operator").tls_config(self.tls.clone())?;
        let endpoint = keep_alive(endpoint.connect_timeout(CONNECT_TIMEOUT));
        let channel = endpoint.connect_with_connector(connector).await;
        let channel = channel
            .with_context(|| format!("port-forward to the operator ({}){exit_note}", pod.name_any()))?;
        Ok(admin_client(channel, self.credentials.clone()))
    }
}

async fn operator_pods(pods: &Api<Pod>, namespace: &str) -> anyhow::Result<Vec<Pod>> {
    let list = pods.list(&ListParams::default().labels("app.kubernetes.io/component=operator")).await?;
    let running = running(list.items);
    if running.is_empty() {
        bail!(
            "no running operator pod in namespace {namespace}: see `kubectl get pods -n {namespace}`, or pass --namespace"
        );
    }
    Ok(running)
}

/// Returns the running pods, the ready ones first. Pods on a lost node or in a crash loop also have the phase Running.
fn running(mut pods: Vec<Pod>) -> Vec<Pod> {
    let status = |pod: &Pod| pod.status.clone().unwrap_or_default();
    let is_ready = |pod: &Pod| {
        let conditions = status(pod).conditions.unwrap_or_default();
        conditions.iter().any(|condition| condition.type_ == "Ready" && condition.status == "True")
    };
    pods.retain(|pod| status(pod).phase.as_deref() == Some("Running"));
    // A new pod is ready while it waits for the Lease, but the older one answers until it is deleted.
    pods.sort_by_key(|pod| {
        (!is_ready(pod), pod.metadata.deletion_timestamp.is_some(), pod.creation_timestamp())
    });
    pods
}

/// Returns the last line in the log of a container that has failed and has not started again.
fn last_error(pod: &Pod) -> Option<&str> {
    pod.status.as_ref()?.container_statuses.iter().flatten().find_map(last_error_of_container)
}

fn last_error_of_container(container: &ContainerStatus) -> Option<&str> {
    let state = container.state.as_ref()?;
    if state.running.is_some() {
        return None;
    }
    let exit = match &state.terminated {
        Some(exit) => exit,
        None => container.last_state.as_ref()?.terminated.as_ref()?,
    };
    exit.message.as_ref()?.trim_end().lines().next_back()
}

/// Returns the pod's port `agents`, which also serves the admin API.
fn port(pod: &Pod) -> Option<u16> {
    let mut ports =
        pod.spec.as_ref()?.containers.iter().flat_map(|container| container.ports.iter().flatten());
    let agents_port = ports.find(|port| port.name.as_deref() == Some("agents"))?;
    agents_port.container_port.try_into().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pod(name: &str, phase: &str, ready: &str) -> Pod {
        let status = serde_json::json!({"phase": phase, "conditions": [{"type": "Ready", "status": ready}]});
        serde_json::from_value(serde_json::json!({"metadata": {"name": name}, "status": status}))
            .expect("a pod")
    }

    #[test]
    fn only_a_stopped_container_shows_its_last_error() {
        for (state, expected) in [("waiting", Some("damaged")), ("running", None)] {
            let container = serde_json::json!({"state": {state: {}}, "lastState": {"terminated": {"message": "starting\ndamaged\n"}}});
            let pod =
                serde_json::from_value(serde_json::json!({"status": {"containerStatuses": [container]}}));
            assert_eq!(last_error(&pod.unwrap()), expected);
        }
    }

    #[test]
    fn all_running_pods_are_listed_with_ready_ones_first() {
        let running = |pods| Vec::from_iter(running(pods).iter().map(ResourceExt::name_any));
        let pods =
            vec![pod("0", "Running", "False"), pod("1", "Pending", "False"), pod("2", "Running", "True")];
        assert_eq!(running(pods), ["2", "0"]);
        // Without a quorum no pod is ready, so the CLI must try each one.
        assert_eq!(
            running(["0", "1", "2"].map(|name| pod(name, "Running", "False")).to_vec()),
            ["0", "1", "2"]
        );
    }
}
