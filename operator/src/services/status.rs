//! Builds the status patch and the Events of a Service.

use std::net::IpAddr;

use k8s_openapi::api::core::v1::Service;
use kube::ResourceExt;
use kube::runtime::events::{Event, EventType};
use serde_json::{Value, json};
use sluice_admit::ClaimError;
use sluice_crds::{Condition, XdpLoadBalancer, condition_type, reason};
use sluice_index::ingress_addresses;

/// The type of Sluice's condition on a Service.
pub const READY: &str = "sluice.dev/Ready";
/// The API server's limit for the note of an Event.
const MAX_MESSAGE_BYTES: usize = 1024;

/// Why a Service is not ready.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    pub reason: String,
    pub message: String,
}

impl Problem {
    pub fn new(reason: &str, message: String) -> Problem {
        Problem { reason: reason.to_owned(), message }
    }

    /// Names the field or the object that has the problem.
    pub fn within(self, place: &str) -> Problem {
        Problem { message: format!("{place}: {}", self.message), ..self }
    }
}

impl From<ClaimError> for Problem {
    fn from(error: ClaimError) -> Problem {
        Problem::new(error.reason(), error.to_string())
    }
}

/// Sluice's part of a Service's status.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Status {
    /// `ready` holds the message of a true condition.
    Served { addresses: Vec<IpAddr>, ready: Result<String, Problem> },
    /// Sluice no longer serves the Service.
    Released { clears_addresses: bool },
}

pub struct StatusUpdate {
    /// A strategic merge patch of `status`.
    pub patch: Value,
    pub events: Vec<Event>,
}

/// Derives a Service's readiness from its balancer. The messages omit node counts, so that progress causes no writes.
pub fn readiness(balancer: &XdpLoadBalancer) -> Result<String, Problem> {
    let name = format!("XdpLoadBalancer {}", balancer.name_any());
    let mut conditions = balancer.status.iter().flat_map(|status| &status.conditions);
    let ready = conditions.find(|one| {
        one.type_ == condition_type::READY && one.observed_generation == balancer.metadata.generation
    });
    match ready {
        Some(ready) if ready.status == "True" => Ok(format!("{name} is ready")),
        Some(ready) if ready.reason != reason::PENDING => {
            Err(Problem::new(&ready.reason, ready.message.clone()).within(&name))
        }
        _ => Err(Problem::new(reason::PENDING, format!("waiting for the nodes to apply {name}"))),
    }
}

fn condition(service: &Service) -> Option<&Condition> {
    service.status.iter().flat_map(|status| &status.conditions).flatten().find(|one| one.type_ == READY)
}

pub fn is_ready(service: &Service) -> bool {
    condition(service).is_some_and(|ready| ready.status == "True")
}

pub fn has_condition(service: &Service) -> bool {
    condition(service).is_some()
}

impl Status {
    /// Returns `None` if the Service already has this status.
    pub fn update(&self, service: &Service, now: jiff::Timestamp) -> Option<StatusUpdate> {
        match self {
            Status::Served { addresses, ready } => served(service, addresses, ready, now),
            Status::Released { clears_addresses } => {
                let mut patch = json!({"conditions": [{"type": READY, "$patch": "delete"}]});
                if *clears_addresses {
                    patch["loadBalancer"] = json!({"ingress": null});
                }
                Some(StatusUpdate { patch, events: Vec::new() })
            }
        }
    }
}

fn served(
    service: &Service,
    addresses: &[IpAddr],
    ready: &Result<String, Problem>,
    now: jiff::Timestamp,
) -> Option<StatusUpdate> {
    let (status, why, message) = match ready {
        Ok(message) => ("True", reason::PROGRAMMED, message),
        Err(problem) => ("False", problem.reason.as_str(), &problem.message),
    };
    let message = &message[..message.floor_char_boundary(MAX_MESSAGE_BYTES)];
    let (previous, generation) = (condition(service), service.metadata.generation);
    let is_known =
        previous.is_some_and(|old| (&*old.status, &*old.reason, &*old.message) == (status, why, message));
    let is_published = ingress_addresses(service) == addresses;
    if is_known && is_published && previous.is_some_and(|old| old.observed_generation == generation) {
        return None;
    }
    let since = previous.filter(|old| old.status == status).map_or(now, |old| old.last_transition_time.0);
    let ingress: Vec<Value> = addresses.iter().map(|ip| json!({"ip": ip, "ipMode": "VIP"})).collect();
    let patch = json!({
        "loadBalancer": {"ingress": ingress},
        "conditions": [{
            "type": READY,
            "status": status,
            "reason": why,
            "message": message,
            "observedGeneration": generation,
            "lastTransitionTime": since.strftime("%Y-%m-%dT%H:%M:%SZ").to_string(),
        }],
    });
    let mut events = Vec::new();
    if !is_published && !addresses.is_empty() {
        let texts: Vec<String> = addresses.iter().map(ToString::to_string).collect();
        events.push(event(EventType::Normal, "AddressAssigned", format!("assigned {}", texts.join(", "))));
    }
    for lost in ingress_addresses(service).iter().filter(|old| !addresses.contains(old)) {
        events.push(event(
            EventType::Warning,
            "AddressRemoved",
            format!("the Service no longer has {lost}: update its DNS records and clients"),
        ));
    }
    if !is_known && ready.is_err() && why != reason::PENDING {
        events.push(event(EventType::Warning, why, message.to_owned()));
    }
    Some(StatusUpdate { patch, events })
}

fn event(type_: EventType, reason: &str, note: String) -> Event {
    Event {
        type_,
        reason: reason.to_owned(),
        note: Some(note),
        action: "Balance".to_owned(),
        secondary: None,
    }
}
