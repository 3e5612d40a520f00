//! Sends the Service controller's decisions to the API server.
//!
//! Every write has a precondition, so a decision from an outdated watch fails instead of undoing a newer change.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures::StreamExt;
use futures::stream::iter;
use k8s_openapi::api::core::v1::Service;
use kube::api::{Api, DeleteParams, Patch, PatchParams, PostParams, Preconditions};
use kube::runtime::events::{Event, Recorder, Reporter};
use kube::{Client, Resource, ResourceExt};
use serde_json::json;
use sluice_crds::XdpLoadBalancer;
use sluice_index::ingress_addresses;
use sluice_problem::{Problem, Reason};
use tokio::time::{Instant, timeout};

use super::backoff::Backoff;
use super::decide::{Decision, Decisions};
use super::status::{Status, StatusUpdate};

const CALL_TIMEOUT: Duration = Duration::from_secs(5);
/// The Services that are written at the same time.
const CONCURRENCY: usize = 16;
const CONTROLLER: &str = "sluice.dev/operator";
const FIELD_MANAGER: &str = "sluice-operator";

// The HTTP status codes of the API server.
const BAD_REQUEST: u16 = 400;
const FORBIDDEN: u16 = 403;
const NOT_FOUND: u16 = 404;
const CONFLICT: u16 = 409;
const UNPROCESSABLE: u16 = 422;

pub struct Writer {
    client: Client,
    backoff: Mutex<Backoff>,
}

enum Outcome {
    Written,
    /// A later pass retries the write.
    Deferred,
    /// The API server rejected the write with this message.
    Rejected(String),
}

impl Writer {
    pub fn new(client: Client) -> Writer {
        Writer { client, backoff: Mutex::default() }
    }

    /// Writes the Services and deletes the obsolete balancers. Returns the time at which a write should be retried.
    pub async fn write(&self, decisions: Decisions<'_>) -> Option<Instant> {
        // Nodes serve a Service once it has a balancer, and no address may be published without one.
        let (with_balancer, mut services): (Vec<_>, Vec<_>) =
            decisions.services.into_iter().partition(|decision| decision.write.is_some());
        let writes =
            Vec::from_iter(with_balancer.into_iter().map(|decision| self.write_balancer_of(decision)));
        let written: Vec<_> = iter(writes).buffer_unordered(CONCURRENCY).collect().await;
        services.extend(written.into_iter().flatten());
        iter(services).for_each_concurrent(CONCURRENCY, |decision| self.write_status_of(decision)).await;
        iter(decisions.obsolete).for_each_concurrent(CONCURRENCY, |balancer| self.delete(balancer)).await;
        self.backoff().end_pass()
    }

    fn backoff(&self) -> MutexGuard<'_, Backoff> {
        self.backoff.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn delete(&self, balancer: &XdpLoadBalancer) {
        let api = self.balancers(balancer);
        let name = balancer.name_any();
        let preconditions = Some(Preconditions { uid: balancer.uid(), resource_version: None });
        let parameters = DeleteParams { preconditions, ..DeleteParams::default() };
        if balancer.metadata.deletion_timestamp.is_none() {
            self.attempt(balancer, api.delete(&name, &parameters)).await;
        }
    }

    /// Returns the decision with the status to write, or `None` if a later pass must try again.
    async fn write_balancer_of<'a>(&self, mut decision: Decision<'a>) -> Option<Decision<'a>> {
        let service = decision.service;
        if let Some(balancer) = decision.write.take() {
            match self.write_balancer(&balancer).await {
                Outcome::Written => {}
                Outcome::Deferred => return None,
                Outcome::Rejected(error) => {
                    let message = format!(
                        "cannot write XdpLoadBalancer {}; check that the CRDs and RBAC rules are those of this \
                         release's chart: {error}",
                        balancer.name_any()
                    );
                    let ready = Err(Problem::new(Reason::WriteFailed, message));
                    decision.status = Status::Served { addresses: ingress_addresses(service), ready };
                }
            }
        }
        Some(decision)
    }

    async fn write_status_of(&self, decision: Decision<'_>) {
        let service = decision.service;
        if let Some(update) = decision.update(jiff::Timestamp::now()) {
            self.write_status(service, update).await;
        }
    }

    async fn write_balancer(&self, balancer: &XdpLoadBalancer) -> Outcome {
        let api = self.balancers(balancer);
        let name = balancer.name_any();
        let parameters =
            PostParams { field_manager: Some(FIELD_MANAGER.to_owned()), ..PostParams::default() };
        match balancer.metadata.resource_version {
            Some(_) => self.attempt(balancer, api.replace(&name, &parameters, balancer)).await,
            None => self.attempt(balancer, api.create(&parameters, balancer)).await,
        }
    }

    async fn write_status(&self, service: &Service, update: StatusUpdate) {
        let api = Api::<Service>::namespaced(self.client.clone(), &service.namespace().unwrap_or_default());
        let metadata = json!({"resourceVersion": service.resource_version()});
        let patch = Patch::Strategic(json!({"metadata": metadata, "status": update.patch}));
        let parameters =
            PatchParams { field_manager: Some(FIELD_MANAGER.to_owned()), ..PatchParams::default() };
        let name = service.name_any();
        let Outcome::Written = self.attempt(service, api.patch_status(&name, &parameters, &patch)).await
        else {
            return;
        };
        for event in update.events {
            self.write_event(service, event).await;
        }
    }

    pub async fn write_events(&self, events: Vec<(&Service, Event)>) {
        iter(events)
            .for_each_concurrent(CONCURRENCY, |(service, event)| self.write_event(service, event))
            .await;
    }

    async fn write_event(&self, service: &Service, event: Event) {
        // A shared recorder would merge Events of one reason and keep the first note.
        let recorder = Recorder::new(self.client.clone(), Reporter::from(CONTROLLER));
        if let Ok(Err(error)) =
            timeout(CALL_TIMEOUT, recorder.publish(&event, &service.object_ref(&()))).await
        {
            tracing::warn!(object = describe(service), %error, "cannot write an Event");
        }
    }

    /// Sends a request about `target`, unless its backoff has not ended.
    async fn attempt<K: Resource<DynamicType = ()>, T>(
        &self,
        target: &K,
        request: impl Future<Output = kube::Result<T>>,
    ) -> Outcome {
        let object = describe(target);
        let version = target.resource_version().unwrap_or_default();
        if !self.backoff().admit(&object, &version) {
            return Outcome::Deferred;
        }
        let (outcome, error) = match timeout(CALL_TIMEOUT, request).await {
            Ok(Ok(_)) => (Outcome::Written, None),
            // The object has changed or is gone, and the watch will show that.
            Ok(Err(kube::Error::Api(status)))
                if status.code == CONFLICT || (status.code == NOT_FOUND && !version.is_empty()) =>
            {
                (Outcome::Deferred, None)
            }
            Ok(Err(kube::Error::Api(status)))
                if matches!(status.code, BAD_REQUEST | FORBIDDEN | NOT_FOUND | UNPROCESSABLE) =>
            {
                (Outcome::Rejected(status.message.clone()), Some(status.message))
            }
            Ok(Err(error)) => (Outcome::Deferred, Some(error.to_string())),
            Err(elapsed) => (Outcome::Deferred, Some(elapsed.to_string())),
        };
        if let Some(error) = &error {
            tracing::warn!(object, error, "the Service controller cannot write an object; retrying");
        }
        self.backoff().record(object, version, error.is_some());
        outcome
    }

    fn balancers(&self, balancer: &XdpLoadBalancer) -> Api<XdpLoadBalancer> {
        Api::namespaced(self.client.clone(), &balancer.namespace().unwrap_or_default())
    }
}

fn describe<K: Resource<DynamicType = ()>>(object: &K) -> String {
    format!("{}/{}/{}", K::kind(&()), object.namespace().unwrap_or_default(), object.name_any())
}
