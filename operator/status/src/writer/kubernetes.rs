//! Writes status subresources to the Kubernetes API by server-side apply, under a single field manager.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use k8s_openapi::api::core::v1::ObjectReference;
use kube::api::{Api, DeleteParams, DynamicObject, GroupVersionKind, ListParams, Patch, PatchParams};
use kube::core::ApiResource;
use kube::runtime::events::{self, EventType, Recorder, Reporter};
use kube::{Client, ResourceExt};
use serde_json::{Value, json};
use sluice_crds::{API_VERSION, GROUP, Kind, VERSION};
use sluice_index::ObjectKey;
use tokio::time::timeout;

use super::ExistingStatus;
use crate::events::Event;

const FIELD_MANAGER: &str = "sluice-operator";
/// The timeout of each call. The client has none for calls other than watches.
const CALL_TIMEOUT: Duration = Duration::from_secs(5);

/// The `reportingController` of Events.
const CONTROLLER: &str = "sluice.dev/operator";
/// The page size of list calls.
const PAGE_SIZE: u32 = 500;
/// A `Recorder` ends a series after this long without an Event.
const SERIES_TTL: Duration = Duration::from_mins(6);

#[derive(Clone)]
pub struct KubernetesWriter {
    client: Client,
    /// One recorder for each recent note, with the time of its last use.
    recorders: Arc<Mutex<BTreeMap<String, (Recorder, Instant)>>>,
}

#[derive(Debug, thiserror::Error)]
pub enum WriteError {
    #[error("the API server did not respond within {CALL_TIMEOUT:?}")]
    Timeout(#[from] tokio::time::error::Elapsed),
    #[error("{0}")]
    Api(#[from] kube::Error),
}

impl KubernetesWriter {
    pub fn new(client: Client) -> KubernetesWriter {
        KubernetesWriter { client, recorders: Arc::default() }
    }

    /// Lists the statuses of all Sluice objects.
    pub async fn existing(&self) -> Result<BTreeMap<ObjectKey, ExistingStatus>, WriteError> {
        let mut statuses = BTreeMap::new();
        for &kind in Kind::ALL {
            // An empty namespace selects all namespaces, and `api` ignores the name.
            let api = self.api(&ObjectKey::new(kind, "", ""));
            let mut page = ListParams::default().limit(PAGE_SIZE);
            loop {
                let list = match timeout(CALL_TIMEOUT, api.list(&page)).await? {
                    // The kind's CRD was deleted, and its objects with it.
                    Err(kube::Error::Api(status)) if status.is_not_found() => break,
                    listed => listed?,
                };
                for object in list.items {
                    let key =
                        ObjectKey::new(kind, &object.namespace().unwrap_or_default(), &object.name_any());
                    let uid = object.uid().unwrap_or_default();
                    let status = object.data.get("status").cloned().unwrap_or_default();
                    statuses.insert(key, ExistingStatus { uid, status });
                }
                match list.metadata.continue_.filter(|token| !token.is_empty()) {
                    Some(token) => page.continue_token = Some(token),
                    None => break,
                }
            }
        }
        Ok(statuses)
    }

    /// Creates an Event, or adds to the series of a recent Event with the same reason, action and note.
    pub async fn emit(&self, notice: &Event) -> Result<(), WriteError> {
        let Event { object, uid, warning, reason, action, note } = notice;
        let regarding = ObjectReference {
            api_version: Some(API_VERSION.to_owned()),
            kind: Some(object.kind.to_string()),
            name: Some(object.name.clone()),
            namespace: Some(object.namespace.clone()).filter(|namespace| !namespace.is_empty()),
            uid: Some(uid.clone()).filter(|uid| !uid.is_empty()),
            ..ObjectReference::default()
        };
        let event = events::Event {
            type_: if *warning { EventType::Warning } else { EventType::Normal },
            reason: reason.clone(),
            note: Some(note.clone()),
            action: action.clone(),
            secondary: None,
        };
        Ok(timeout(CALL_TIMEOUT, self.recorder(note).publish(&event, &regarding)).await??)
    }

    /// Returns the recorder for a note. A shared recorder would group Events by reason and action alone, and keep the first note.
    fn recorder(&self, note: &str) -> Recorder {
        let mut recorders = self.recorders.lock().unwrap_or_else(PoisonError::into_inner);
        recorders.retain(|_, (_, last_used)| last_used.elapsed() < SERIES_TTL);
        let create = || (Recorder::new(self.client.clone(), Reporter::from(CONTROLLER)), Instant::now());
        let (recorder, last_used) = recorders.entry(note.to_owned()).or_insert_with(create);
        *last_used = Instant::now();
        recorder.clone()
    }

    /// Writes a status, and returns false if the object no longer exists. An empty `uid` matches any object with the name.
    pub async fn write(&self, key: &ObjectKey, uid: &str, status: &Value) -> Result<bool, WriteError> {
        let mut metadata = json!({"name": key.name});
        if !uid.is_empty() {
            let Some(version) = self.version_of(key, uid).await? else { return Ok(false) };
            metadata["resourceVersion"] = version.into();
        }
        self.apply(key, &metadata, status).await
    }

    /// Returns the object's `resourceVersion` if it still has this uid. This keeps a status from reaching a recreated object: the
    /// API server ignores the uid in a custom resource's status patch, but checks the version.
    async fn version_of(&self, key: &ObjectKey, uid: &str) -> Result<Option<String>, WriteError> {
        // Use a list, because it needs no RBAC permission beyond those of the watch.
        let by_name = ListParams::default().fields(&format!("metadata.name={}", key.name));
        let objects = timeout(CALL_TIMEOUT, self.api(key).list_metadata(&by_name)).await??;
        let same = objects.into_iter().find(|object| object.metadata.uid.as_deref() == Some(uid));
        Ok(same.and_then(|object| object.metadata.resource_version))
    }

    /// Sends one patch of the status. Returns false if the object no longer exists.
    async fn apply(&self, key: &ObjectKey, metadata: &Value, status: &Value) -> Result<bool, WriteError> {
        let body = json!({
            "apiVersion": API_VERSION,
            "kind": key.kind,
            "metadata": metadata,
            "status": status,
        });
        let parameters = PatchParams::apply(FIELD_MANAGER).force();
        let api = self.api(key);
        let patch = Patch::Apply(&body);
        let response = timeout(CALL_TIMEOUT, api.patch_status(&key.name, &parameters, &patch)).await?;
        object_exists(response.map(drop))
    }

    /// Creates an object of a kind that the operator writes, and returns its uid.
    pub async fn create(&self, key: &ObjectKey) -> Result<String, WriteError> {
        let metadata = json!({"name": key.name});
        let body = json!({"apiVersion": API_VERSION, "kind": key.kind, "metadata": metadata, "spec": {}});
        let parameters = PatchParams::apply(FIELD_MANAGER).force();
        let created =
            timeout(CALL_TIMEOUT, self.api(key).patch(&key.name, &parameters, &Patch::Apply(&body)))
                .await??;
        Ok(created.uid().unwrap_or_default())
    }

    pub async fn delete(&self, key: &ObjectKey) -> Result<(), WriteError> {
        let response =
            timeout(CALL_TIMEOUT, self.api(key).delete(&key.name, &DeleteParams::default())).await?;
        object_exists(response.map(drop))?;
        Ok(())
    }

    fn api(&self, key: &ObjectKey) -> Api<DynamicObject> {
        let gvk = GroupVersionKind::gvk(GROUP, VERSION, key.kind.name());
        let resource = ApiResource::from_gvk_with_plural(&gvk, key.kind.plural());
        if key.namespace.is_empty() {
            Api::all_with(self.client.clone(), &resource)
        } else {
            Api::namespaced_with(self.client.clone(), &key.namespace, &resource)
        }
    }
}

/// Maps a 404 response to false.
fn object_exists(result: Result<(), kube::Error>) -> Result<bool, WriteError> {
    match result {
        Ok(()) => Ok(true),
        Err(kube::Error::Api(status)) if status.code == 404 => Ok(false),
        Err(error) => Err(error.into()),
    }
}

#[cfg(test)]
mod event_tests;
