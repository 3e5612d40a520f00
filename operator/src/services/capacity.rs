//! Reads the capacity that a Service states, and reports in a condition whether the nodes enforce it.

use std::net::IpAddr;

use k8s_openapi::api::core::v1::Service;
use kube::ResourceExt;
use kube::runtime::events::EventType;
use serde_json::json;
use sluice_crds::{Capacity, MAX_NEW_FLOWS, ServicePort, reason};
use sluice_index::ServiceKey;
use sluice_policy::{Protection, ProtectionMode};

use super::cluster::Cluster;
use super::ports::has_range;
use super::status::{Problem, StatusUpdate, changed_condition, condition, event, invalid};

const TOTAL_ANNOTATION: &str = "sluice.dev/new-flows-per-second";
const SOURCE_ANNOTATION: &str = "sluice.dev/new-flows-per-second-per-source";
const REQUESTS_ANNOTATION: &str = "sluice.dev/requests-per-second";
/// The type of the condition. Only a Service with one of the annotations has it.
pub const PROTECTED: &str = "sluice.dev/Protected";

/// The message of a true condition, or the reason for a false one.
pub type Protected = Option<Result<String, Problem>>;

pub fn stated(service: &Service) -> Result<Option<Capacity>, Problem> {
    let read = |name: &str, most: u32| {
        let Some(text) =
            service.annotations().get(name).map(|text| text.trim()).filter(|text| !text.is_empty())
        else {
            return Ok(None);
        };
        let number = text.parse().ok().filter(|number| (1..=most).contains(number));
        let shown: String = text.chars().take(32).collect();
        let error =
            || invalid(format!("annotation {name}: found {shown:?}: write a whole number from 1 to {most}"));
        number.ok_or_else(error).map(Some)
    };
    let total = read(TOTAL_ANNOTATION, MAX_NEW_FLOWS)?;
    let capacity = Capacity {
        new_flows_per_second: total,
        new_flows_per_second_per_source: read(SOURCE_ANNOTATION, total.unwrap_or(MAX_NEW_FLOWS))?,
        requests_per_second: read(REQUESTS_ANNOTATION, MAX_NEW_FLOWS)?,
    };
    if total.is_none() && capacity.new_flows_per_second_per_source.is_some() {
        return Err(invalid(format!(
            "annotation {SOURCE_ANNOTATION}: it needs a total: add {TOTAL_ANNOTATION}"
        )));
    }
    Ok(Some(capacity).filter(|capacity| *capacity != Capacity::default()))
}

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
            let annotation =
                if capacity.new_flows_per_second.is_some() { TOTAL_ANNOTATION } else { REQUESTS_ANNOTATION };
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
    let covering = |address: IpAddr| cluster.protections.iter().filter(move |one| covers(one, address));
    let is_covered = |address: &IpAddr| covering(*address).next().is_some();
    for (name, node) in cluster.backend_nodes(&ServiceKey::of(service)) {
        let is_open =
            |vip: &&IpAddr| is_covered(vip) && !covering(**vip).any(|one| one.nodes.matches(&node.labels));
        if let Some(address) = addresses.iter().find(is_open) {
            let message = format!(
                "no XdpProtection that covers {address} selects node {name}, which serves it: ask an administrator"
            );
            return Some(Err(Problem::new(reason::NO_PROTECTION, message)));
        }
    }
    Some(match addresses.iter().find(|address| !is_covered(address)) {
        Some(address) => Err(Problem::new(
            reason::NO_PROTECTION,
            format!(
                "no XdpProtection in the mode Auto covers {address}, or automatic dropping is paused: ask an administrator"
            ),
        )),
        None if addresses.is_empty() => {
            Err(Problem::new(reason::PENDING, "waiting for an address".to_owned()))
        }
        None => {
            let unit = if has_range(ports) { "port or range of consecutive ports" } else { "port" };
            Ok(format!("protected nodes limit each {unit} to {} per second", describe(capacity)))
        }
    })
}

fn describe(capacity: Capacity) -> String {
    let new_flows = capacity.new_flows_per_second.map(|rate| format!("{rate} new flows"));
    let requests = capacity.requests_per_second.map(|rate| format!("{rate} requests"));
    Vec::from_iter(new_flows.into_iter().chain(requests)).join(" and ")
}

fn covers(protection: &Protection, address: IpAddr) -> bool {
    protection.mode == ProtectionMode::Auto
        && (protection.targets.is_empty() || protection.targets.iter().any(|net| net.contains(&address)))
}

/// Returns `None` if the Service already has this condition.
pub fn update(service: &Service, protected: &Protected, now: jiff::Timestamp) -> Option<StatusUpdate> {
    let changed = match protected {
        Some(result) => changed_condition(service, PROTECTED, result, now)?,
        None => condition(service, PROTECTED).map(|_| json!({"type": PROTECTED, "$patch": "delete"}))?,
    };
    let problems = protected
        .iter()
        .filter_map(|result| result.as_ref().err())
        .filter(|one| one.reason != reason::PENDING);
    let events = problems.map(|one| event(EventType::Warning, &one.reason, one.message.clone())).collect();
    Some(StatusUpdate { patch: json!({"conditions": [changed]}), events })
}
