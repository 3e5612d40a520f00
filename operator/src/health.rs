//! Lists the fleet's problems for the metrics, the alerts, the CLI and the live page.
//!
//! The list includes the conditions and warnings of the statuses, so it cannot disagree with them.

mod closed_vips;
mod objects;
mod problem;
mod services;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::net::IpAddr;

use sluice_checkpoint::Risk;
use sluice_crds::Kind;
use sluice_index::{Monotonic, ObjectKey};
use sluice_problem::Reason;
use sluice_proto::v1::Nic;
use sluice_status::{NO_AGENT_MESSAGE, count_node, node_status};

use crate::fleet_status::{FleetStatus, ahead_problem};
pub use problem::{FleetProblem, Health, Readiness, State, Subject};

pub fn of_fleet(status: &FleetStatus, now: Monotonic) -> Health {
    let mut health = Health::default();
    add_api_server(&mut health, status);
    add_checkpoint(&mut health, status);
    add_admin_hosts(&mut health, status);
    add_webhooks(&mut health, status);

    // A node that is ahead has its own entry.
    let of_nodes = BTreeSet::from_iter(status.ahead.iter().map(ahead_problem));
    for problem in status.problems.iter().filter(|problem| !of_nodes.contains(problem)) {
        health.add(
            &Subject::Source(problem.place.clone()),
            State::Invalid,
            Reason::Invalid,
            &problem.message,
        );
    }

    for name in status.nodes.keys().chain(&status.without_agent) {
        add_node(&mut health, status, name, now);
    }
    let down = unreachable_addresses(status, now);
    for (key, (input, counts)) in &status.objects {
        objects::add(&mut health, key, input, counts, &down);
    }
    services::add(&mut health, &status.source);
    services::add_external_ips(&mut health, status);
    closed_vips::add(&mut health, status, status.nodes.keys().map(String::as_str));

    if !status.all_known {
        // Until the nodes and their labels are known, every selector can seem to match nothing.
        let unmatched = health.problems.iter_mut().filter(|problem| problem.reason == Reason::NoNodes);
        for problem in unmatched {
            problem.state = State::Secondary;
        }
    }
    health.problems.sort_by_key(|problem| problem.state);
    health
}

/// Returns the problems of one node, and those that its policies have there.
pub fn of_node(status: &FleetStatus, name: &str, now: Monotonic) -> Vec<FleetProblem> {
    let mut health = Health::default();
    add_api_server(&mut health, status);
    add_node(&mut health, status, name, now);
    if let Some(node) = status.nodes.get(name).filter(|node| node.connected) {
        closed_vips::add(&mut health, status, [name].into_iter());
        let down = unreachable_addresses(status, now);
        for (key, (input, _)) in &status.objects {
            if let Some(expected) = input.nodes.iter().find(|expected| *expected.node == *name) {
                objects::add(&mut health, key, input, &count_node(input, expected, node, now), &down);
            }
        }
    }
    health.problems.sort_by_key(|problem| problem.state);
    health.problems
}

/// Returns the addresses of the unreachable nodes.
///
/// A new leader has no report from a node that is down, so the Node object counts too.
fn unreachable_addresses(status: &FleetStatus, now: Monotonic) -> BTreeSet<IpAddr> {
    let mut addresses = BTreeSet::new();
    for (name, node) in status.nodes.iter().filter(|(_, node)| node.is_unreachable(now)) {
        addresses.extend(node.facts.addresses.iter().filter_map(|text| text.parse::<IpAddr>().ok()));
        addresses.extend(status.source.nodes.as_ref().and_then(|all| all.get(name)?.internal_address));
    }
    addresses
}

fn add_api_server(health: &mut Health, status: &FleetStatus) {
    if let Some(error) = &status.source.api_error {
        let message = format!(
            "the operator cannot read the API server, so it misses edits and changes of pods: {error}"
        );
        health.add(&Subject::ApiServer, State::Failed, Reason::Unreachable, &message);
    }
}

fn add_checkpoint(health: &mut Health, status: &FleetStatus) {
    let size =
        |percent| format!("the operator's state has reached {percent}% of what it can keep without a volume");
    let fix = "set the Helm value operator.persistence.enabled=true";
    let (state, reason, message) = match &status.checkpoint_risk {
        None => return,
        Some(Risk::Large(percent @ ..100)) => {
            (State::Warning, Reason::NearLimit, format!("{}: {fix}", size(percent)))
        }
        Some(Risk::Large(percent)) => {
            let effect = "so a new pod would start without it";
            (
                State::Failed,
                Reason::TooLarge,
                format!("{}, {effect}: shorten the address lists, then {fix}", size(percent)),
            )
        }
        Some(Risk::Unsaved(error)) => {
            let state = if status.source.api_error.is_some() { State::Secondary } else { State::Failed };
            (
                state,
                Reason::NotSaved,
                format!("a new operator pod would continue from an outdated state: {error}"),
            )
        }
    };
    health.add(&Subject::Checkpoint, state, reason, &message);
}

/// Warns about the host names of `adminNetworks` that no longer resolve. A name without any address is among the source's problems.
fn add_admin_hosts(health: &mut Health, status: &FleetStatus) {
    for name in status.addresses.fleet.admin_hosts() {
        let resolved = status.hosts.get(name).filter(|state| !state.addresses.is_empty());
        if let Some(error) = resolved.and_then(|state| state.error.as_ref()) {
            let subject = Subject::Source(format!("{name} of adminNetworks"));
            health.add(
                &subject,
                State::Warning,
                Reason::LastGood,
                &format!("using its last addresses: {error}"),
            );
        }
    }
}

fn add_webhooks(health: &mut Health, status: &FleetStatus) {
    for (position, webhook) in status.addresses.fleet.notifications.webhooks.iter().enumerate() {
        if let Some(error) = status.protection_counters.webhook_errors.of(webhook) {
            let subject = Subject::Webhook(format!("notifications.webhooks[{position}]"));
            health.add(
                &subject,
                State::Warning,
                Reason::NotNotified,
                &format!("its last message was lost: {error}"),
            );
        }
    }
}

fn add_node(health: &mut Health, status: &FleetStatus, name: &str, now: Monotonic) {
    let subject = Subject::Object(ObjectKey::new(Kind::XdpNode, "", name));
    let Some(node) = status.nodes.get(name) else {
        health.readiness.push(Readiness {
            subject: subject.clone(),
            is_ready: false,
            reason: Reason::NoAgent,
        });
        health.add(&subject, State::Failed, Reason::NoAgent, NO_AGENT_MESSAGE);
        return;
    };
    for ready in node_status(node, &[], jiff::Timestamp::UNIX_EPOCH, now).conditions {
        if !health.record(&subject, &ready) {
            health.add(&subject, State::Failed, Reason::named(&ready.reason), &ready.message);
        }
    }
    let is_down = |nic: &&Nic| !nic.up && nic.details.is_some() && !nic.xdp_mode.is_empty();
    if node.connected
        && let Some(nic) = node.facts.nics.iter().find(is_down)
    {
        let message =
            format!("interface {} is down or has no carrier, so no traffic arrives there", nic.name);
        health.add(&subject, State::Warning, Reason::NoCarrier, &message);
    }
    if node.connected && !node.facts.disk_fault.is_empty() {
        let message = format!(
            "the node enforces its policies, but a reboot would lose their latest changes: {}",
            node.facts.disk_fault
        );
        health.add(&subject, State::Warning, Reason::StateNotKept, &message);
    }
}
