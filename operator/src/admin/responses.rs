//! Converts the fleet status into the admin API's protobuf responses.

use std::cmp::Reverse;

use sluice_crds::{BackendHealth, Kind, RolloutStatus};
use sluice_flood::mitigation::{Attack, MitigationPhase};
use sluice_index::ObjectKey;
use sluice_policy::{Mode, ProtectionMode};
use sluice_problem::Reason;
use sluice_proto::v1::{
    self, FailingNode, ListPoliciesResponse, NamedCounter, PolicyStatus, SetStatus, WhyRequest, WhyResponse,
};
use sluice_status::{
    BalancerInfo, Detail, NodeCounts, NodeProblem, RolloutInfo, SetInfo, StatusInput, object_conditions,
    rollout_status,
};
use tonic::Status;

use crate::admin::visibility::Visibility;
use crate::admin::{addresses, problems, recovery};
use crate::clock::Timestamps;
use crate::fleet_status::FleetStatus;
use crate::fleet_status::counters::{self, Counter};
use crate::fleet_status::diagnose::{Diagnosis, said_by};

const MAX_UNHEALTHY_BACKENDS: usize = 100;

/// Lists the policies that the caller may see. An empty name selects all, and adds the fleet's health.
pub fn policies(fleet_status: &FleetStatus, visibility: &Visibility, name: &str) -> ListPoliciesResponse {
    let mut response = ListPoliciesResponse {
        hosts: addresses::hosts(fleet_status, visibility),
        epoch: Some(fleet_status.epoch.into()),
        ..ListPoliciesResponse::default()
    };
    for (key, (input, counts)) in &fleet_status.objects {
        let is_requested = name.is_empty() || key.name == name;
        if is_requested && visibility.allows(key) && !input.is_record_only() {
            response.policies.push(policy(key, input, counts));
        }
    }

    // These parts quote files and objects of any kind and namespace.
    if visibility.allows_all(Kind::XdpFilter) {
        response.problems = fleet_status.problems.iter().map(ToString::to_string).collect();
        response.holds_deletion = fleet_status.holds_deletion;
        if visibility.allows_all(Kind::XdpLoadBalancer) {
            response.recovery = recovery::effects(fleet_status);
        }
    }
    if name.is_empty() {
        response.health = problems::of_fleet(fleet_status, visibility);
        response.attacks = attacks(fleet_status, visibility);
        response.overloads = overloads(fleet_status, visibility);
    }
    response
}

/// Describes the attacks that are not over, those that pass first.
fn attacks(fleet_status: &FleetStatus, visibility: &Visibility) -> Vec<String> {
    let visible = fleet_status.objects.iter().filter(|(key, _)| visibility.allows(key));
    let attacks = visible.filter_map(|(_, (input, _))| input.mitigation()?.certain_attack());
    let mut current = Vec::from_iter(attacks.filter(|attack| !attack.is_over));
    current.sort_by_key(|attack| (Reverse(attack.outcome()), &attack.id));
    current.dedup_by_key(|attack| &attack.id);
    current.into_iter().map(Attack::summary).collect()
}

fn overloads(fleet_status: &FleetStatus, visibility: &Visibility) -> Vec<String> {
    let visible = fleet_status.objects.iter().filter(|(key, _)| visibility.allows(key));
    visible.filter_map(|(_, (input, _))| input.mitigation()?.overload_summary()).collect()
}

/// Finds the object that the request names. Exactly one must match.
pub fn requested_object(
    fleet_status: &FleetStatus,
    visibility: &Visibility,
    request: &WhyRequest,
) -> Result<ObjectKey, Status> {
    let WhyRequest { node: _, policy, kind, namespace } = request;
    let is_meant = |key: &ObjectKey| {
        key.name == *policy
            && (kind.is_empty() || key.kind.name() == kind)
            && (namespace.is_empty() || key.namespace == *namespace)
    };
    let mut matching = fleet_status.objects.keys().filter(|key| visibility.allows(key) && is_meant(key));
    match (matching.next(), matching.next()) {
        (Some(key), None) => Ok(key.clone()),
        (Some(first), Some(second)) => {
            Err(Status::failed_precondition(format!("{policy} is ambiguous: write {first} or {second}")))
        }
        (None, _) => Err(Status::not_found(format!(
            "no policy is named {policy}, or you lack permission to see it: `kubectl sluice status` lists them"
        ))),
    }
}

pub fn why(key: ObjectKey, name: String, answer: Diagnosis) -> WhyResponse {
    let Diagnosis { why, generation, uid, node } = answer;
    let node = node.as_deref();
    let verdict = node.and_then(|node| node.policies.get(&uid)).cloned();
    let (interfaces, notes) = verdict.map_or_default(|verdict| (verdict.interfaces, verdict.notes));
    let now = Timestamps::now();
    let (enforced, since) =
        why.enforced.map_or_default(|enforced| (enforced.generation, now.to_wall(enforced.since)));
    WhyResponse {
        node: name,
        kind: key.kind.to_string(),
        namespace: key.namespace,
        policy: key.name,
        generation,
        programmed: why.programmed,
        reason: why.reason.to_string(),
        message: why.message,
        said_by: said_by(why.by).to_owned(),
        enforced,
        since,
        epoch: node.and_then(|node| node.epoch).map(Into::into),
        plan_hash: node.and_then(|node| node.plan).map_or_default(|(hash, _)| hash.short()),
        interfaces,
        notes,
    }
}

/// Returns the node's rule counters that the caller may see.
pub fn counters(
    fleet_status: &FleetStatus,
    visibility: &Visibility,
    node: &str,
    policy: &str,
) -> Vec<NamedCounter> {
    let counters = counters::of_node(fleet_status, node).into_iter();
    let chosen = counters.filter(|counter| {
        visibility.allows(counter.key) && (policy.is_empty() || counter.key.name == policy)
    });
    let named = chosen.map(|Counter { key, name, verdict, total }| NamedCounter {
        kind: key.kind.to_string(),
        namespace: key.namespace.clone(),
        policy: key.name.clone(),
        rule: name.to_owned(),
        verdict: verdict.to_owned(),
        packets: total.packets,
        bytes: total.bytes,
    });
    named.collect()
}

fn warnings(input: &StatusInput, counts: &NodeCounts) -> Vec<String> {
    let notes = counts.notes.iter().map(|(reason, note)| format!("{reason}: {note}"));
    notes.chain(input.warnings().iter().map(ToString::to_string)).collect()
}

/// Returns the fields that every kind has.
fn common_status(key: &ObjectKey, input: &StatusInput, counts: &NodeCounts) -> PolicyStatus {
    let conditions = object_conditions(input, counts, jiff::Timestamp::now());
    let ready = conditions.into_iter().find(|condition| condition.type_ == "Ready");
    let (ready, reason, message) = ready.map_or_default(|ready| (ready.status, ready.reason, ready.message));
    let failing = counts.failing.iter().map(|NodeProblem { node, problem }| FailingNode {
        node: node.clone(),
        reason: problem.reason.to_string(),
        message: problem.message.clone(),
    });
    PolicyStatus {
        kind: key.kind.to_string(),
        namespace: key.namespace.clone(),
        name: key.name.clone(),
        uid: input.uid.clone(),
        generation: input.generation,
        hash: input.hash.map_or_default(|hash| hash.short()),
        desired: counts.desired,
        programmed: counts.programmed,
        rejected: counts.rejected,
        partly_programmed: counts.partly_programmed,
        unreachable: counts.unreachable,
        dropped_packets: counts.dropped_packets,
        dropped_per_second: counts.dropped_per_second,
        ready,
        reason,
        message,
        failing: failing.collect(),
        warnings: warnings(input, counts),
        ..PolicyStatus::default()
    }
}

fn policy(key: &ObjectKey, input: &StatusInput, counts: &NodeCounts) -> PolicyStatus {
    let common = common_status(key, input, counts);
    match &input.detail {
        Detail::Filter(filter) => PolicyStatus {
            mode: filter.mode.map_or_default(mode_name).to_owned(),
            rules: filter.rules,
            rollout: filter.rollout.as_ref().map(rollout),
            ..common
        },
        Detail::Balancer(balancer) => {
            let (backends_healthy, backends_total) = balancer.backend_counts(counts);
            PolicyStatus {
                backends_healthy,
                backends_total,
                unhealthy_backends: unhealthy_backends(balancer),
                draining_backends: balancer.draining.iter().map(ToString::to_string).collect(),
                ..common
            }
        }
        Detail::Set(info) => {
            let of_lists =
                info.warnings.iter().map(|warning| format!("{}: {warning}", Reason::ListPartlyRead));
            let warnings = common.warnings.iter().cloned().chain(of_lists).collect();
            PolicyStatus { set: Some(set(info, counts)), warnings, ..common }
        }
        Detail::Protection(info) => {
            let paused = info.warning().map(|warning| format!("{}: {}", warning.reason, warning.message));
            PolicyStatus {
                mode: info.mode.map_or_default(protection_mode_name).to_owned(),
                active_mitigations: info.active_mitigations,
                warnings: paused.into_iter().chain(common.warnings.iter().cloned()).collect(),
                ..common
            }
        }
        Detail::AddressPool(info) => {
            let usage = info.families().map(|(family, usage)| v1::PoolUsage {
                family: family.to_owned(),
                assigned: usage.assigned,
                available: usage.available,
            });
            let warnings =
                info.unannounced.iter().map(|message| format!("{}: {message}", Reason::NotAnnounced));
            PolicyStatus { usage: usage.collect(), warnings: warnings.collect(), ..common }
        }
        Detail::BgpPeer(sessions) => PolicyStatus { sessions: sessions.clone(), ..common },
        Detail::Mitigation(record) => {
            if let Some(escalation) = record.kind.escalation() {
                return PolicyStatus {
                    mode: "Upstream".to_owned(),
                    rules: escalation.route.rules().len().max(1) as u32,
                    ..common
                };
            }
            let mode = if record.phase == MitigationPhase::Enforced { Mode::Enforce } else { Mode::Audit };
            PolicyStatus { mode: mode_name(mode).to_owned(), rules: record.patterns.len() as u32, ..common }
        }
    }
}

fn unhealthy_backends(balancer: &BalancerInfo) -> Vec<v1::BackendHealth> {
    let unhealthy = balancer.backends.iter().filter(|backend| backend.health == BackendHealth::Unhealthy);
    let messages = unhealthy.take(MAX_UNHEALTHY_BACKENDS).map(|backend| v1::BackendHealth {
        address: backend.address.to_string(),
        detail: backend.message.clone(),
        ..v1::BackendHealth::default()
    });
    messages.collect()
}

fn mode_name(mode: Mode) -> &'static str {
    match mode {
        Mode::Enforce => "Enforce",
        Mode::Audit => "Audit",
    }
}

fn protection_mode_name(mode: ProtectionMode) -> &'static str {
    match mode {
        ProtectionMode::Auto => "Auto",
        ProtectionMode::Approve => "Approve",
        ProtectionMode::Observe => "Observe",
    }
}

fn rollout(info: &RolloutInfo) -> v1::RolloutStatus {
    let RolloutStatus { phase, wave, updated, total, message } = rollout_status(info);
    v1::RolloutStatus {
        phase: phase.to_string(),
        wave,
        updated,
        total,
        message,
        generation: info.generation.unwrap_or_default(),
        deleted: info.generation.is_none(),
        hash: info.hash.clone().unwrap_or_default(),
    }
}

fn set(info: &SetInfo, counts: &NodeCounts) -> SetStatus {
    SetStatus {
        entries: info.size.map_or(0, |size| size.entries),
        prefixes: info.size.map_or(0, |size| size.prefixes),
        kernel_bytes: counts.kernel_bytes,
        last_fetch: info.last_fetch().unwrap_or_default(),
        error: info.error().unwrap_or_default(),
    }
}

/// Returns the error for an unknown node.
pub fn no_node(node: &str) -> Status {
    Status::not_found(format!(
        "there is no node {node}: `kubectl sluice nodes` lists the nodes that have an agent"
    ))
}
