//! Reads the capacity that a Service states, and reports in a condition whether the nodes enforce it.

use std::net::IpAddr;

use k8s_openapi::api::core::v1::Service;
use kube::ResourceExt;
use kube::runtime::events::EventType;
use serde_json::json;
use sluice_crds::{Capacity, MAX_NEW_FLOWS, ServicePort};
use sluice_index::ServiceKey;
use sluice_policy::{Protection, ProtectionMode};
use sluice_problem::{Problem, Reason};

use super::cluster::Cluster;
use super::ports::has_range;
use super::status::{StatusUpdate, changed_condition, condition, event, invalid};

const TOTAL_ANNOTATION: &str = "sluice.dev/new-flows-per-second";
const SOURCE_ANNOTATION: &str = "sluice.dev/new-flows-per-second-per-source";
const REQUESTS_ANNOTATION: &str = "sluice.dev/requests-per-second";
const CONNECTIONS_ANNOTATION: &str = "sluice.dev/connections-per-source";
/// An error message quotes at most this much of an invalid annotation.
const MAX_QUOTED_CHARS: usize = 32;
/// The type of the condition. Only a Service with one of the annotations has it.
pub const PROTECTED: &str = "sluice.dev/Protected";

/// The message of a true condition, or the reason for a false one.
pub type Protected = Option<Result<String, Problem>>;

/// Returns the capacity in the Service's annotations, or `None` if it has none.
pub fn stated(service: &Service) -> Result<Option<Capacity>, Problem> {
    let read = |name: &str, max: u32| {
        let Some(text) =
            service.annotations().get(name).map(|text| text.trim()).filter(|text| !text.is_empty())
        else {
            return Ok(None);
        };
        let number = text.parse().ok().filter(|number| (1..=max).contains(number));
        let excerpt: String = text.chars().take(MAX_QUOTED_CHARS).collect();
        let error =
            || invalid(format!("annotation {name}: found {excerpt:?}: write a whole number from 1 to {max}"));
        number.ok_or_else(error).map(Some)
    };
    let total = read(TOTAL_ANNOTATION, MAX_NEW_FLOWS)?;
    let capacity = Capacity {
        new_flows_per_second: total,
        new_flows_per_second_per_source: read(SOURCE_ANNOTATION, total.unwrap_or(MAX_NEW_FLOWS))?,
        requests_per_second: read(REQUESTS_ANNOTATION, MAX_NEW_FLOWS)?,
        connections_per_source: read(CONNECTIONS_ANNOTATION, MAX_NEW_FLOWS)?,
    };
    if total.is_none() && capacity.new_flows_per_second_per_source.is_some() {
        return Err(invalid(format!(
            "annotation {SOURCE_ANNOTATION}: it needs a total: add {TOTAL_ANNOTATION}"
        )));
    }
    Ok(if capacity == Capacity::default() { None } else { Some(capacity) })
}

/// Returns the Service's Protected condition, or `None` if the Service states no capacity.
///
/// `is_generated` is false if users write the Service's balancers. `ports` are the entries of the generated balancer.
pub fn protected(
    service: &Service,
    addresses: &[IpAddr],
    is_generated: bool,
    ports: &[ServicePort],
    cluster: &Cluster,
) -> Protected {
    let capacity = match stated(service).transpose()? {
        Ok(capacity) if is_generated => capacity,
        Ok(capacity) => {
            let annotation = match capacity {
                Capacity { new_flows_per_second: Some(_), .. } => TOTAL_ANNOTATION,
                Capacity { requests_per_second: Some(_), .. } => REQUESTS_ANNOTATION,
                _ => CONNECTIONS_ANNOTATION,
            };
            let message = format!(
                "annotation {annotation}: the Service has its own XdpLoadBalancer: write spec.capacity there"
            );
            return Some(Err(invalid(message)));
        }
        Err(problem) => {
            return Some(Err(Problem {
                message: format!("{}; the last valid capacity stays", problem.message),
                ..problem
            }));
        }
    };

    let covering =
        |address: IpAddr| cluster.protections.iter().filter(move |protection| covers(protection, address));
    let is_covered = |address: &IpAddr| covering(*address).next().is_some();
    for (name, node) in cluster.backend_nodes(&ServiceKey::of(service)) {
        let is_unprotected = |vip: &&IpAddr| {
            is_covered(vip) && !covering(**vip).any(|protection| protection.nodes.matches(&node.labels))
        };
        if let Some(address) = addresses.iter().find(is_unprotected) {
            let message = format!(
                "no XdpProtection that covers {address} selects node {name}, which serves it: ask an administrator"
            );
            return Some(Err(Problem::new(Reason::NoProtection, message)));
        }
    }

    if let Some(address) = addresses.iter().find(|address| !is_covered(address)) {
        let message = format!(
            "no XdpProtection in the mode Auto covers {address}, or automatic dropping is paused: ask an administrator"
        );
        return Some(Err(Problem::new(Reason::NoProtection, message)));
    }
    if addresses.is_empty() {
        return Some(Err(Problem::new(Reason::Pending, "waiting for an address")));
    }
    let unit = if has_range(ports) { "port or range of consecutive ports" } else { "port" };
    Some(Ok(format!("protected nodes limit each {unit} to {}", describe(capacity))))
}

fn describe(capacity: Capacity) -> String {
    let new_flows = capacity.new_flows_per_second.map(|rate| format!("{rate} new flows"));
    let requests = capacity.requests_per_second.map(|rate| format!("{rate} requests"));
    let rates = Vec::from_iter(new_flows.into_iter().chain(requests));
    let rates = (!rates.is_empty()).then(|| format!("{} per second", rates.join(" and ")));
    let connections =
        capacity.connections_per_source.map(|count| format!("{count} connections of each source"));
    Vec::from_iter(rates.into_iter().chain(connections)).join(", and ")
}

fn covers(protection: &Protection, address: IpAddr) -> bool {
    protection.mode == ProtectionMode::Auto
        && (protection.targets.is_empty() || protection.targets.iter().any(|net| net.contains(&address)))
}

/// Returns the write that sets or removes the condition, or `None` if the Service already has this condition.
pub fn update(service: &Service, protected: &Protected, now: jiff::Timestamp) -> Option<StatusUpdate> {
    let changed = match protected {
        Some(result) => changed_condition(service, PROTECTED, result, now)?,
        None if condition(service, PROTECTED).is_some() => json!({"type": PROTECTED, "$patch": "delete"}),
        None => return None,
    };
    let mut events = Vec::new();
    if let Some(Err(problem)) = protected
        && problem.reason != Reason::Pending
    {
        events.push(event(EventType::Warning, problem.reason.name(), problem.message.clone()));
    }
    Some(StatusUpdate { patch: json!({"conditions": [changed]}), events })
}
