//! The last step of an uninstall: stops the operator and writes the final statuses.
//!
//! The operator cannot tell a detached node from an unreachable one, and it would overwrite these statuses while it runs.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::Context;
use futures::{TryStreamExt, stream};
use k8s_openapi::api::apps::v1::{Deployment, StatefulSet};
use k8s_openapi::api::core::v1::{Pod, Secret};
use kube::Client;
use kube::api::{Api, DeleteParams, ListParams};
use sluice_status::uninstalled;
use sluice_status::writer::kubernetes::KubernetesWriter;
use tokio::time::{Instant, sleep};

use super::nodes::Nodes;
use super::pods::{POLL_INTERVAL, node_of, pods_of};
use super::services;
use crate::http_status::NOT_FOUND;

const OPERATOR: &str = "sluice-operator";
const CHECKPOINT_LABEL: &str = "sluice.dev/checkpoint";
/// Longest wait for the operator's pods to exit: their grace period of 30 s, and a margin.
const STOP_TIMEOUT: Duration = Duration::from_secs(35);
/// Number of statuses that are written concurrently.
const CONCURRENT_WRITES: usize = 16;

pub async fn finish(client: &Client, namespace: &str, nodes: &Nodes) -> anyhow::Result<()> {
    let detached = nodes.detached();
    stop_operator(client, namespace, &detached).await?;
    // The nodes are detached, so a status must not keep the release installed.
    if let Err(error) = write_statuses(client, &detached).await {
        eprintln!("warning: policies may still be shown as Ready: {error:#}");
    }
    // The role of an earlier chart has no access to Services.
    if let Err(error) = services::mark_detached(client, CONCURRENT_WRITES).await {
        eprintln!("warning: Services may still be shown as Ready: {error:#}");
    }

    let secrets = Api::<Secret>::namespaced(client.clone(), namespace);
    let checkpoint = ListParams::default().labels(CHECKPOINT_LABEL);
    if let Err(error) = secrets.delete_collection(&DeleteParams::default(), &checkpoint).await {
        eprintln!("warning: the Secrets with the label {CHECKPOINT_LABEL} remain: {error}");
    }
    Ok(())
}

async fn write_statuses(client: &Client, detached: &BTreeMap<String, bool>) -> anyhow::Result<()> {
    let writer = &KubernetesWriter::new(client.clone());
    let existing = writer.existing().await.context("reading the statuses")?;
    let statuses = uninstalled(existing, detached, jiff::Timestamp::now());
    stream::iter(statuses.into_iter().map(Ok))
        .try_for_each_concurrent(CONCURRENT_WRITES, |(key, object)| async move {
            // The status is also true of an object that was recreated meanwhile.
            let any_uid = "";
            let result = writer.write(&key, any_uid, &object.status).await;
            result.map(drop).with_context(|| format!("writing the status of {key}"))
        })
        .await
}

fn is_missing(result: &kube::Result<()>) -> bool {
    matches!(result, Err(kube::Error::Api(status)) if status.code == NOT_FOUND)
}

/// Deletes the operator and waits for its pods, except for those on unreachable nodes, which stay Terminating.
async fn stop_operator(
    client: &Client,
    namespace: &str,
    detached: &BTreeMap<String, bool>,
) -> anyhow::Result<()> {
    let sets: Api<StatefulSet> = Api::namespaced(client.clone(), namespace);
    let deployments: Api<Deployment> = Api::namespaced(client.clone(), namespace);
    // The operator is a StatefulSet or a Deployment.
    let mut deleted = sets.delete(OPERATOR, &DeleteParams::background()).await.map(drop);
    if is_missing(&deleted) {
        deleted = deployments.delete(OPERATOR, &DeleteParams::background()).await.map(drop);
    }
    if !is_missing(&deleted) {
        deleted.with_context(|| format!("deleting {OPERATOR}"))?;
    }
    let pods: Api<Pod> = Api::namespaced(client.clone(), namespace);
    let is_unreachable = |pod: &Pod| node_of(pod).is_some_and(|node| detached.get(&node) == Some(&false));
    let deadline = Instant::now() + STOP_TIMEOUT;
    while !pods_of(&pods, "operator").await?.iter().all(is_unreachable) && Instant::now() < deadline {
        sleep(POLL_INTERVAL).await;
    }
    Ok(())
}
