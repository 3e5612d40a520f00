//! Adds the labels of `--common-labels` to every object that the operator creates.
//!
//! The client does this, so that it also covers the Events that kube's recorder builds.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::http::{Method, Request, header};
use kube::Client;
use kube::client::Body;
use serde_json::Value;
use tower::BoxError;

const APPLY_PATCH: &str = "application/apply-patch+yaml";

/// Returns a client that labels each whole object that it writes. An object's own labels take precedence.
pub fn add_to_writes(client: Client, labels: &BTreeMap<String, String>) -> Client {
    if labels.is_empty() {
        return client;
    }
    let labels = Arc::new(labels.clone());
    let namespace = client.default_namespace().to_owned();
    let service = tower::service_fn(move |request: Request<Body>| {
        let client = client.clone();
        let labels = labels.clone();
        async move {
            let request =
                if writes_whole_object(&request) { with_labels(request, &labels).await? } else { request };
            Ok::<_, BoxError>(client.send(request).await?)
        }
    });
    Client::new(service, namespace)
}

/// Whether the request creates, replaces or applies an object.
///
/// The operator changes the objects of others only through their status, or with a merge patch.
fn writes_whole_object(request: &Request<Body>) -> bool {
    let is_apply = request.headers().get(header::CONTENT_TYPE).is_some_and(|kind| kind == APPLY_PATCH);
    if is_apply {
        return !request.uri().path().ends_with("/status");
    }
    request.method() == Method::POST || request.method() == Method::PUT
}

async fn with_labels(
    request: Request<Body>,
    labels: &BTreeMap<String, String>,
) -> Result<Request<Body>, BoxError> {
    let (head, body) = request.into_parts();
    let mut object: Value = serde_json::from_slice(&body.collect_bytes().await?)?;
    for (key, value) in labels {
        let label = &mut object["metadata"]["labels"][key];
        if label.is_null() {
            *label = value.as_str().into();
        }
    }
    Ok(Request::from_parts(head, Body::from(serde_json::to_vec(&object)?)))
}
