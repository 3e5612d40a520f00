//! Decides whether an accepted object is Ready, and words the condition's message.

use sluice_policy::{Share, short_list};
use sluice_problem::{Problem, Reason};

use crate::input::{BalancerInfo, Detail, StatusInput};
use crate::progress::{NodeCounts, NodeProblem};

/// The contents of the Ready condition.
pub(super) struct Readiness {
    pub is_ready: bool,
    pub reason: Reason,
    pub message: String,
}

impl Readiness {
    fn ready(message: String) -> Readiness {
        Readiness { is_ready: true, reason: Reason::Programmed, message }
    }

    fn not_ready(reason: Reason, message: String) -> Readiness {
        Readiness { is_ready: false, reason, message }
    }
}

/// The first check that applies decides the result.
pub(super) fn readiness(input: &StatusInput, counts: &NodeCounts) -> Readiness {
    let mut progress = enforcing(input, counts) + &counts.turns;
    if !counts.down.is_empty() {
        progress.push_str(&format!("; Kubernetes reports {} as down", short_list(&counts.down, 1, ", ")));
    }

    check_rollout_and_expiry(input, counts, &progress)
        .or_else(|| check_nodes(input, counts, &progress))
        .or_else(|| check_upstream(input, &progress))
        .or_else(|| check_balancer(input.balancer()?, &progress))
        .unwrap_or_else(|| Readiness::ready(ready_message(input, counts, progress)))
}

/// Reports an unfinished rollout or an expiry.
///
/// This check runs before the one for NoNodes, because no node is assigned a filter that has expired, a filter during
/// the last wave of its deletion, or a first version that was rolled back.
fn check_rollout_and_expiry(input: &StatusInput, counts: &NodeCounts, progress: &str) -> Option<Readiness> {
    if let Some(rollout) = input.rollout()
        && rollout.is_deletion()
        && let Some(Problem { reason: why, message }) = rollout.unfinished_condition()
    {
        return Some(Readiness::not_ready(why, message));
    }
    if let Some(expiry) = input.expired_at()
        && counts.desired == 0
    {
        return Some(expired(expiry, counts));
    }

    let rollout = input.rollout()?;
    let Problem { reason: why, message } = rollout.unfinished_condition()?;
    let (updated_nodes, _) = rollout.summary.updated;
    let is_unapplied = updated_nodes == 0 && rollout.summary.until.is_none();
    if why == Reason::RollingOut && is_unapplied && counts.rejected > 0 {
        let message = format!("{progress}; {message}{}", first_failure(counts));
        return Some(Readiness::not_ready(Reason::Blocked, message));
    }
    Some(Readiness::not_ready(why, format!("{progress}; {message}")))
}

/// Checks that enough nodes enforce the object, and that its traffic is not blackholed.
fn check_nodes(input: &StatusInput, counts: &NodeCounts, progress: &str) -> Option<Readiness> {
    if counts.desired == 0 {
        let exclusion = input.balancer().and_then(|balancer| balancer.exclusion.as_deref());
        let cause = exclusion.unwrap_or("check nodeSelector against the nodes' labels");
        return Some(Readiness::not_ready(Reason::NoNodes, format!("no node is selected: {cause}")));
    }
    if let Some(vip) = input.balancer().and_then(|balancer| balancer.blackholed) {
        let message = format!(
            "a blackhole route for {vip} is announced because of a flood: see kubectl sluice mitigations"
        );
        return Some(Readiness::not_ready(Reason::Blackholed, message));
    }
    if counts.failing.iter().any(|failing| failing.problem.reason == Reason::SessionDown) {
        return Some(Readiness::not_ready(
            Reason::SessionDown,
            format!("{progress}{}", first_failure(counts)),
        ));
    }
    let is_ahead = |failing: &NodeProblem| failing.problem.reason == Reason::EpochAhead;
    if counts.rejected > 0 && counts.failing.iter().all(is_ahead) {
        let message = format!(
            "{progress}, and {} keep their earlier policies{}",
            counts.rejected,
            first_failure(counts)
        );
        return Some(Readiness::not_ready(Reason::EpochAhead, message));
    }
    if counts.rejected > 0 {
        let message = format!("{progress}, {} rejected it{}", counts.rejected, first_failure(counts));
        return Some(Readiness::not_ready(Reason::Rejected, message));
    }
    if let Some(warning) = input.warnings().iter().find(|warning| warning.reason == Reason::SetNotLoaded) {
        return Some(Readiness::not_ready(
            Reason::UnknownSet,
            format!("{progress}; a rule {}", warning.message),
        ));
    }
    if has_too_many_unreachable(input, counts) {
        let message = format!("{progress}, {} unreachable{}", counts.unreachable, first_failure(counts));
        return Some(Readiness::not_ready(Reason::Unreachable, message));
    }
    if counts.programmed + counts.unreachable < counts.desired {
        return Some(Readiness::not_ready(Reason::Pending, progress.to_owned()));
    }
    None
}

fn has_too_many_unreachable(input: &StatusInput, counts: &NodeCounts) -> bool {
    // The other nodes serve a Service. `check_balancer` reports it if they cannot.
    let is_service = input.balancer().is_some_and(|balancer| balancer.is_service);
    if is_service && counts.programmed > 0 {
        return false;
    }
    let allowed = input.rollout().map_or(Share::Percent(1), |rollout| rollout.max_unreachable);
    // Nodes that Kubernetes reports as down do not count, unless no node is reachable at all.
    let is_any_reachable = counts.unreachable < counts.desired;
    let excused = if is_any_reachable { counts.down.len() } else { 0 };
    counts.unreachable as usize > allowed.at_most(counts.desired as usize) + excused
}

/// Describes the first failing node, as a suffix for a message.
fn first_failure(counts: &NodeCounts) -> String {
    counts.failing.first().map_or_default(|failing| format!("; {failing}"))
}

/// Returns `None` if the object announces nothing to routers.
fn check_upstream(input: &StatusInput, progress: &str) -> Option<Readiness> {
    let upstream = &input.upstream;
    if let Some(Problem { reason, message }) = &upstream.problem {
        return Some(Readiness::not_ready(*reason, format!("{progress}; {message}")));
    }
    if upstream.sent_to.is_empty() {
        return None;
    }
    let peers = upstream.sent_to.join(", ");
    Some(Readiness::ready(format!("{progress}; announced to {peers}{}", upstream.remark())))
}

/// Checks that a programmed load balancer receives and serves its traffic.
fn check_balancer(balancer: &BalancerInfo, progress: &str) -> Option<Readiness> {
    if let Some(conflict) = &balancer.conflict {
        return Some(Readiness::not_ready(Reason::AddressInUse, conflict.clone()));
    }
    if let Some(service) = &balancer.empty_service {
        let message = format!(
            "Service {service} has no ready endpoints: check that it exists, that its selector matches pods, and that they \
             are ready"
        );
        return Some(Readiness::not_ready(Reason::NoHealthyBackends, message));
    }
    if !balancer.unserved.is_empty() {
        let unserved = short_list(&balancer.unserved, 1, ", ");
        let message = format!("no healthy backend serves {unserved}: see status.backends");
        return Some(Readiness::not_ready(Reason::NoHealthyBackends, message));
    }
    if let Some(message) = failing_check(balancer) {
        return Some(Readiness::not_ready(Reason::ChecksFailing, message));
    }
    if balancer.awaits_tunnel_check {
        return Some(Readiness::not_ready(
            Reason::Pending,
            format!("{progress}; the nodes are checking the tunnel"),
        ));
    }
    if balancer.awaits_rules {
        let message = format!("{progress}; waiting for kube-proxy to load the Service");
        return Some(Readiness::not_ready(Reason::Pending, message));
    }
    if let Some((vip, node)) = &balancer.stranded {
        let message = format!(
            "node {node} announces {vip} and has neither a ready pod nor a tunnel to one: if Services share this address, run their \
             pods on one node or set externalTrafficPolicy: Cluster"
        );
        return Some(Readiness::not_ready(Reason::NoHealthyBackends, message));
    }
    let Problem { reason: why, message } = balancer.unannounced.clone()?;
    Some(Readiness::not_ready(why, message))
}

fn failing_check(balancer: &BalancerInfo) -> Option<String> {
    if let Some(failing) = &balancer.failing {
        if balancer.has_default_check {
            return Some(format!(
                "{failing}; no backend passes the default check, so all keep their traffic: if they serve clients, let them answer \
                 the nodes, or set spec.healthCheck.enabled to false"
            ));
        }
        return Some(format!(
            "{failing}; no backend does better, so connections through those nodes fail: check the routes and firewalls \
             between the nodes, and on veth pairs turn GRO on at the host's end and checksum offload off"
        ));
    }
    if let Some(failure) = &balancer.failed_exchange {
        return Some(format!("connections fail {failure}"));
    }
    let failure = balancer.proxy_failure.as_ref()?;
    Some(format!("no node takes new connections: {failure}"))
}

/// Appends the first applicable remark to the progress of a Ready object.
fn ready_message(input: &StatusInput, counts: &NodeCounts, progress: String) -> String {
    if let Some(balancer) = input.balancer() {
        if let Some(failure) = &balancer.lacks_tunnel {
            return format!(
                "{progress}; the tunnel check fails, so nodes hand packets to their own kube-proxy: {failure}"
            );
        }
        // A load balancer's status has no warnings.
        if let Some(conflict) = &input.cni_conflict {
            return format!("{progress}; {}", conflict.message());
        }
    }
    if let Some(note) = counts.notes.get(&Reason::PacketsMerged) {
        return format!("{progress}; {}: {note}", Reason::PacketsMerged);
    }
    if input.balancer().is_some_and(|balancer| balancer.has_unconfirmed_tunnel) {
        return format!(
            "{progress}; a backend without an agent does not answer the nodes: see status.backends"
        );
    }
    progress + &input.upstream.remark()
}

/// Returns the readiness of an expired filter. It is Ready once no node can still be enforcing it.
fn expired(expiry: i64, counts: &NodeCounts) -> Readiness {
    let time = jiff::Timestamp::from_millisecond(expiry).map_or_default(|time| format!(" at {time}"));
    let expired = format!("it expired{time} (spec.expiresAt)");
    let nodes = |count| if count == 1 { "1 node".to_owned() } else { format!("{count} nodes") };
    if counts.expired_but_active > 0 {
        let message = format!("{expired}; it is still enforced on {}", nodes(counts.expired_but_active));
        return Readiness::not_ready(Reason::Pending, message);
    }
    if counts.expired_but_unreachable > 0 {
        let message = format!(
            "{expired}; {} became unreachable while enforcing it",
            nodes(counts.expired_but_unreachable)
        );
        return Readiness::not_ready(Reason::Unreachable, message);
    }
    Readiness { is_ready: true, reason: Reason::Expired, message: format!("{expired}: no node enforces it") }
}

/// Describes how many nodes have the object.
pub(super) fn enforcing(input: &StatusInput, counts: &NodeCounts) -> String {
    let NodeCounts { programmed, desired, .. } = counts;
    match input.detail {
        Detail::Set(_) => format!("{programmed} of {desired} nodes have its current addresses"),
        Detail::Protection(_) => format!("{programmed} of {desired} nodes sample their traffic"),
        Detail::BgpPeer(_) => format!("{programmed} of {desired} nodes have a working session"),
        Detail::Mitigation(_) => format!("{programmed} of {desired} nodes have loaded its rules"),
        Detail::Filter(_) | Detail::Balancer(_) | Detail::AddressPool(_) => {
            let partly = match counts.partly_programmed {
                0 => String::new(),
                nodes => format!(" ({nodes} more on some interfaces)"),
            };
            format!("{programmed} of {desired} nodes enforce generation {}{partly}", input.generation)
        }
    }
}
