//! Builds the status patch and the Events of a Service.

use std::net::IpAddr;

use k8s_openapi::api::core::v1::Service;
use kube::ResourceExt;
use kube::runtime::events::{Event, EventType};
use serde_json::{Value, json};
use sluice_problem::{Problem, Reason};

use sluice_crds::{Condition, XdpLoadBalancer, condition_type};
use sluice_index::ingress_addresses;

/// The type of Sluice's condition on a Service.
pub const READY: &str = "sluice.dev/Ready";
/// The API server's limit for the note of an Event.
const MAX_MESSAGE_BYTES: usize = 1024;

pub fn invalid(message: String) -> Problem {
    Problem::new(Reason::Invalid, message)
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
    let ready = conditions.find(|condition| {
        condition.type_ == condition_type::READY
            && condition.observed_generation == balancer.metadata.generation
    });
    match ready {
        Some(ready) if ready.status == "True" => Ok(format!("{name} is ready")),
        Some(ready) if Reason::named(&ready.reason) != Reason::Pending => {
            Err(Problem::received(&ready.reason, &ready.message).within(&name))
        }
        _ => Err(Problem::new(Reason::Pending, format!("waiting for the nodes to apply {name}"))),
    }
}

pub fn condition<'a>(service: &'a Service, type_: &str) -> Option<&'a Condition> {
    service
        .status
        .iter()
        .flat_map(|status| &status.conditions)
        .flatten()
        .find(|condition| condition.type_ == type_)
}

pub fn is_ready(service: &Service) -> bool {
    condition(service, READY).is_some_and(|ready| ready.status == "True")
}

/// Whether the Service has any of Sluice's conditions.
pub fn has_condition(service: &Service) -> bool {
    service
        .status
        .iter()
        .flat_map(|status| &status.conditions)
        .flatten()
        .any(|condition| condition.type_.starts_with("sluice.dev/"))
}

impl Status {
    /// Returns `None` if the Service already has this status.
    pub fn update(&self, service: &Service, now: jiff::Timestamp) -> Option<StatusUpdate> {
        match self {
            Status::Served { addresses, ready } => served(service, addresses, ready, now),
            Status::Released { clears_addresses } => {
                let has_ready_condition = condition(service, READY).is_some();
                if !has_ready_condition {
                    return None;
                }
                let mut patch = json!({"conditions": [{"type": READY, "$patch": "delete"}]});
                if *clears_addresses {
                    patch["loadBalancer"] = json!({"ingress": null});
                }
                Some(StatusUpdate { patch, events: Vec::new() })
            }
        }
    }
}

/// Returns the status, reason and message of a condition.
fn parts(result: &Result<String, Problem>) -> (&str, Reason, &str) {
    let (status, why, message) = match result {
        Ok(message) => ("True", Reason::Programmed, message),
        Err(problem) => ("False", problem.reason, &problem.message),
    };
    (status, why, &message[..message.floor_char_boundary(MAX_MESSAGE_BYTES)])
}

/// Whether the condition already states this result.
fn reports(condition: &Condition, result: &Result<String, Problem>) -> bool {
    (&*condition.status, Reason::named(&condition.reason), &*condition.message) == parts(result)
}

/// Returns the condition for a patch, or `None` if the Service already has it.
pub fn changed_condition(
    service: &Service,
    type_: &str,
    result: &Result<String, Problem>,
    now: jiff::Timestamp,
) -> Option<Value> {
    let previous = condition(service, type_);
    let generation = service.metadata.generation;
    if previous.is_some_and(|old| reports(old, result) && old.observed_generation == generation) {
        return None;
    }
    let (status, why, message) = parts(result);
    let since = previous
        .filter(|old| old.status == status)
        .map_or(now, |old| sluice_status::from_api_time(&old.last_transition_time));
    Some(json!({
        "type": type_,
        "status": status,
        "reason": why.name(),
        "message": message,
        "observedGeneration": generation,
        "lastTransitionTime": since.strftime("%Y-%m-%dT%H:%M:%SZ").to_string(),
    }))
}

/// Returns the write that publishes the addresses and the Ready condition, or `None` if the Service already has both.
fn served(
    service: &Service,
    addresses: &[IpAddr],
    ready: &Result<String, Problem>,
    now: jiff::Timestamp,
) -> Option<StatusUpdate> {
    let changed = changed_condition(service, READY, ready, now);
    let is_published = ingress_addresses(service) == addresses;
    if changed.is_none() && is_published {
        return None;
    }
    let ingress: Vec<Value> = addresses.iter().map(|ip| json!({"ip": ip, "ipMode": "VIP"})).collect();
    let mut patch = json!({"loadBalancer": {"ingress": ingress}});
    if let Some(changed) = changed {
        patch["conditions"] = json!([changed]);
    }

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
    let is_known = condition(service, READY).is_some_and(|old| reports(old, ready));
    let (_, why, message) = parts(ready);
    if !is_known && ready.is_err() && why != Reason::Pending {
        events.push(event(EventType::Warning, why.name(), message.to_owned()));
    }
    if let Some(old) = condition(service, READY)
        && old.status == "False"
        && Reason::named(&old.reason) != Reason::Pending
        && matches!(why, Reason::Programmed | Reason::Pending)
    {
        events.push(event(EventType::Normal, "Resolved", format!("{} no longer applies", old.reason)));
    }
    Some(StatusUpdate { patch, events })
}

pub fn event(type_: EventType, reason: &str, mut note: String) -> Event {
    note.truncate(note.floor_char_boundary(MAX_MESSAGE_BYTES));
    Event {
        type_,
        reason: reason.to_owned(),
        note: Some(note),
        action: "Balance".to_owned(),
        secondary: None,
    }
}
