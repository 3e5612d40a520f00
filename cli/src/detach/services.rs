//! Sets Sluice's conditions on Services to False after an uninstall.
//!
//! The addresses stay in the status, so that the next load balancer can take them over.

use anyhow::Context;
use futures::{TryStreamExt, stream};
use k8s_openapi::api::core::v1::Service;
use kube::api::{Api, ListParams, Patch, PatchParams};
use kube::{Client, ResourceExt};
use serde_json::{Value, json};

use crate::http_status::NOT_FOUND;

const PAGE_SIZE: u32 = 200;

pub async fn mark_detached(client: &Client, concurrency: usize) -> anyhow::Result<()> {
    let services: Api<Service> = Api::all(client.clone());
    let mut request = ListParams::default().limit(PAGE_SIZE);
    loop {
        let page = services.list(&request).await.context("listing the Services")?;
        stream::iter(page.items.into_iter().map(Ok))
            .try_for_each_concurrent(concurrency, |service| mark(client, service))
            .await?;
        request.continue_token = page.metadata.continue_.filter(|token| !token.is_empty());
        if request.continue_token.is_none() {
            return Ok(());
        }
    }
}

async fn mark(client: &Client, service: Service) -> anyhow::Result<()> {
    let conditions = final_conditions(&service);
    if conditions.is_empty() {
        return Ok(());
    }
    let namespace = service.namespace().unwrap_or_default();
    let name = service.name_any();
    let api: Api<Service> = Api::namespaced(client.clone(), &namespace);
    let patch = Patch::Strategic(json!({"status": {"conditions": conditions}}));
    match api.patch_status(&name, &PatchParams::default(), &patch).await {
        Err(kube::Error::Api(status)) if status.code == NOT_FOUND => Ok(()),
        result => {
            result.map(drop).with_context(|| format!("writing the status of Service {namespace}/{name}"))
        }
    }
}

fn final_conditions(service: &Service) -> Vec<Value> {
    let now = jiff::Timestamp::now().to_string();
    let mut conditions = Vec::new();
    for current in service.status.iter().flat_map(|status| &status.conditions).flatten() {
        if !current.type_.starts_with("sluice.dev/") {
            continue;
        }
        let transition_time =
            if current.status == "False" { json!(current.last_transition_time) } else { json!(now) };
        conditions.push(json!({
            "type": current.type_,
            "status": "False",
            "reason": "Detached",
            "message": "Sluice was uninstalled, and no longer serves this Service",
            "lastTransitionTime": transition_time,
        }));
    }
    conditions
}
