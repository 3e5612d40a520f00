//! Builds status conditions, updating a condition's transition time only when its status changes.

use sluice_crds::{Condition, condition_type, reason};
use sluice_lint::Reason;
use sluice_policy::Share;

use super::stall;
use crate::api_time::to_api_time;
use crate::input::{Detail, RolloutInfo, StatusInput};
use crate::progress::NodeCounts;

/// The maximum number of rules that a condition's message lists.
const NAMED_RULES: usize = 10;
/// The reason of an agent's warning about packets that are too large for the tunnel.
const PACKETS_MERGED: &str = "PacketsMerged";

/// Builds the conditions of one object. `previous` supplies the transition times of unchanged conditions.
pub struct Conditions<'a> {
    previous: &'a [Condition],
    generation: i64,
    now: jiff::Timestamp,
    made: Vec<Condition>,
}

impl<'a> Conditions<'a> {
    pub fn new(previous: &'a [Condition], generation: i64, now: jiff::Timestamp) -> Conditions<'a> {
        Conditions { previous, generation, now, made: Vec::new() }
    }

    pub fn set(&mut self, kind: &str, status: bool, reason: &str, message: String) {
        self.push(kind, if status { "True" } else { "False" }, reason, message);
    }

    pub fn set_unknown(&mut self, kind: &str, reason: &str, message: String) {
        self.push(kind, "Unknown", reason, message);
    }

    /// Adds Ready, and Reconciling or Stalled unless it is true. Every kind that users write ends its conditions here.
    pub(crate) fn conclude(
        mut self,
        input: &StatusInput,
        is_ready: bool,
        why: &str,
        message: String,
    ) -> Vec<Condition> {
        let (is_ready, why, message) = match &input.blocked_deletion {
            Some((why, blocked)) if is_ready => (false, *why, format!("{message}; {blocked}")),
            _ => (is_ready, why, message),
        };
        self.set(condition_type::READY, is_ready, why, message.clone());
        if !is_ready {
            let (kind, why, since) = stall::judge(input, why, self.previous, self.generation, self.now);
            self.set(kind, true, why, message);
            if let Some((made, since)) = self.made.last_mut().zip(since) {
                made.last_transition_time = to_api_time(since);
            }
        }
        self.made
    }

    fn push(&mut self, kind: &str, status: &str, reason: &str, message: String) {
        let before = self.previous.iter().find(|old| old.type_ == kind && old.status == status);
        let last_transition_time =
            before.map_or(to_api_time(self.now), |old| old.last_transition_time.clone());
        self.made.push(Condition {
            type_: kind.to_owned(),
            status: status.to_owned(),
            reason: reason.to_owned(),
            message,
            observed_generation: Some(self.generation),
            last_transition_time,
        });
    }

    pub fn finish(self) -> Vec<Condition> {
        self.made
    }

    /// Returns Accepted, Programmed and Ready. Reconciling and Stalled are present only while true, as kstatus expects.
    pub fn of_policy(mut self, input: &StatusInput, state: &NodeCounts) -> Vec<Condition> {
        if let Some((why, message)) = &input.rejection {
            let held = match input.active_generation {
                Some(0) => "the rules of the filter that it replaces stay active".to_owned(),
                Some(generation) => format!("generation {generation} stays active"),
                None if claim_refused(why) => {
                    "no node runs this load balancer, because it cannot use its addresses".to_owned()
                }
                None if is_nowhere(input, why) => "no generation is active".to_owned(),
                None => {
                    "the latest generation is not active; nodes keep their current configuration".to_owned()
                }
            };
            let message = if input.active_generation.is_some() {
                format!("{message}; {held}")
            } else {
                message.clone()
            };
            self.set(condition_type::ACCEPTED, false, why, message.clone());
            self.set(condition_type::PROGRAMMED, false, why, held);
            return self.conclude(input, false, why, message);
        }
        let (accepted, message) = acceptance(input);
        self.set(condition_type::ACCEPTED, true, accepted, message);
        self.of_nodes(input, state)
    }

    /// Adds the conditions that depend on the nodes, for an accepted object.
    pub(crate) fn of_nodes(mut self, input: &StatusInput, state: &NodeCounts) -> Vec<Condition> {
        let (ready, why, message) = readiness(input, state);
        let all = state.desired > 0 && state.programmed == state.desired;
        // Programmed ignores backend health, because the tables are in the kernel either way.
        let (programmed_why, programmed) =
            if all { (reason::PROGRAMMED, enforcing(input, state)) } else { (why, message.clone()) };
        self.set(condition_type::PROGRAMMED, all, programmed_why, programmed);
        self.conclude(input, ready, why, message)
    }
}

/// Returns the reason and message of Accepted. It names the rules that the failsafe overrides, so that users learn of them before
/// an incident.
fn acceptance(input: &StatusInput) -> (&'static str, String) {
    let shadowed = input.warnings().iter().filter(|warning| warning.reason == Reason::ShadowedByFailsafe);
    let rules: Vec<&str> = shadowed.filter_map(|warning| warning.rule.as_deref()).collect();
    let valid = "the object is valid and compiles".to_owned();
    if rules.is_empty() {
        return (reason::ACCEPTED, valid);
    }
    let named = rules[..rules.len().min(NAMED_RULES)].join(", ");
    let more = and_more(rules.len().saturating_sub(NAMED_RULES));
    let message = format!("{valid}; failsafe traffic passes before {named}{more}: see status.warnings");
    (reason::SHADOWED_BY_FAILSAFE, message)
}

/// Formats the number of items that a list omits.
fn and_more(others: usize) -> String {
    if others == 0 { String::new() } else { format!(" and {others} more") }
}

fn claim_refused(why: &str) -> bool {
    [reason::CONFLICT, reason::ADDRESS_NOT_GRANTED, reason::ADDRESS_IN_USE].contains(&why)
}

/// Whether no node has any version of a rejected object without an active generation. An object that exceeds a limit on some
/// nodes may be active on others. A recreated object with a rollout leaves its predecessor on the nodes.
fn is_nowhere(input: &StatusInput, why: &str) -> bool {
    // Nodes keep an object whose stored version is unreadable.
    why != reason::UNKNOWN_SCHEMA
        && input.rollout().is_none()
        && (input.hash.is_none() || why == reason::UNKNOWN_SET)
}

fn enforcing(input: &StatusInput, state: &NodeCounts) -> String {
    let NodeCounts { programmed, desired, .. } = state;
    match input.detail {
        Detail::Set(_) => format!("{programmed} of {desired} nodes have its current addresses"),
        Detail::Protection(_) => format!("{programmed} of {desired} nodes sample their traffic"),
        Detail::BgpPeer(_) => format!("{programmed} of {desired} nodes have a working session"),
        Detail::Mitigation(_) => format!("{programmed} of {desired} nodes have loaded its rules"),
        Detail::Filter(_) | Detail::Balancer(_) | Detail::AddressPool(_) => {
            format!("{programmed} of {desired} nodes enforce generation {}", input.generation)
        }
    }
}

fn readiness(input: &StatusInput, state: &NodeCounts) -> (bool, &'static str, String) {
    let down = state
        .down
        .split_first()
        .map(|(first, others)| format!("; Kubernetes reports {first}{} as down", and_more(others.len())));
    let programmed = enforcing(input, state) + &state.turns + &down.unwrap_or_default();
    let worst = state
        .failing
        .first()
        .map(|(node, why, detail)| format!("; {node}: {why}: {detail}"))
        .unwrap_or_default();
    // This precedes NoNodes, because no node is assigned the filter during the last wave of its deletion.
    let deletion = input.rollout().filter(|rollout| rollout.is_deletion());
    if let Some((why, message)) = deletion.and_then(RolloutInfo::abnormal) {
        return (false, why, message);
    }
    if let Some(end) = input.expired_at().filter(|_| state.desired == 0) {
        return ended(end, state);
    }
    // This also precedes NoNodes, because no node is assigned a first version that was rolled back.
    if let Some((why, message)) = input.rollout().and_then(RolloutInfo::abnormal) {
        let is_unapplied =
            input.rollout().is_some_and(|one| one.summary.updated.0 == 0 && one.summary.until.is_none());
        if why == reason::ROLLING_OUT && is_unapplied && state.rejected > 0 {
            return (false, reason::BLOCKED, format!("{programmed}; {message}{worst}"));
        }
        return (false, why, format!("{programmed}; {message}"));
    }
    if state.desired == 0 {
        let exclusion = input.balancer().and_then(|balancer| balancer.exclusion.as_deref());
        let cause = exclusion.unwrap_or("check nodeSelector against the nodes' labels");
        return (false, reason::NO_NODES, format!("no node is selected: {cause}"));
    }
    if let Some(vip) = input.balancer().and_then(|balancer| balancer.blackholed) {
        let message = format!(
            "a blackhole route for {vip} is announced because of a flood: see kubectl sluice mitigations"
        );
        return (false, reason::BLACKHOLED, message);
    }
    if state.failing.iter().any(|(_, why, _)| why == reason::SESSION_DOWN) {
        return (false, reason::SESSION_DOWN, format!("{programmed}{worst}"));
    }
    if state.rejected > 0 {
        return (false, reason::REJECTED, format!("{programmed}, {} rejected it{worst}", state.rejected));
    }
    if let Some(warning) = input.warnings().iter().find(|warning| warning.reason == Reason::SetNotLoaded) {
        return (false, reason::UNKNOWN_SET, format!("{programmed}; a rule {}", warning.message));
    }
    let unreachable = input.rollout().map_or(Share::Percent(1), |rolling| rolling.max_unreachable);
    // The other nodes serve a Service. The checks below say if they cannot.
    let has_spare_nodes =
        input.balancer().is_some_and(|balancer| balancer.is_service) && state.programmed > 0;
    let excused = if state.unreachable < state.desired { state.down.len() } else { 0 };
    if state.unreachable as usize > unreachable.at_most(state.desired as usize) + excused && !has_spare_nodes
    {
        return (
            false,
            reason::UNREACHABLE,
            format!("{programmed}, {} unreachable{worst}", state.unreachable),
        );
    }
    if state.programmed + state.unreachable < state.desired {
        return (false, reason::PENDING, programmed);
    }
    if let Some((why, message)) = &input.upstream.problem {
        return (false, why, format!("{programmed}; {message}"));
    }
    if !input.upstream.sent_to.is_empty() {
        return (
            true,
            reason::PROGRAMMED,
            format!(
                "{programmed}; announced to {}{}",
                input.upstream.sent_to.join(", "),
                input.upstream.remark()
            ),
        );
    }
    if let Some(conflict) = input.balancer().and_then(|balancer| balancer.conflict.clone()) {
        return (false, reason::ADDRESS_IN_USE, conflict);
    }
    if let Some(service) = input.balancer().and_then(|balancer| balancer.empty_service.as_ref()) {
        let message = format!(
            "Service {service} has no ready endpoints: check that it exists, that its selector matches pods, and that they \
             are ready"
        );
        return (false, reason::NO_HEALTHY_BACKENDS, message);
    }
    if let Some((first, others)) = input.balancer().and_then(|balancer| balancer.unserved.split_first()) {
        let others = and_more(others.len());
        let message = format!("no healthy backend serves {first}{others}: see status.backends");
        return (false, reason::NO_HEALTHY_BACKENDS, message);
    }
    if let Some(failing) = input.balancer().and_then(|balancer| balancer.failing.as_ref()) {
        let message = format!(
            "{failing}; no backend does better, so connections through those nodes fail: check the routes and firewalls \
             between the nodes, and on veth pairs turn GRO on at the host's end and checksum offload off"
        );
        return (false, reason::CHECKS_FAILING, message);
    }
    if let Some(failure) = input.balancer().and_then(|balancer| balancer.failed_exchange.as_ref()) {
        return (false, reason::CHECKS_FAILING, format!("connections fail {failure}"));
    }
    if let Some(failure) = input.balancer().and_then(|balancer| balancer.proxy_failure.as_ref()) {
        return (false, reason::CHECKS_FAILING, format!("no node takes new connections: {failure}"));
    }
    if input.balancer().is_some_and(|balancer| balancer.awaits_tunnel_check) {
        return (false, reason::PENDING, format!("{programmed}; the nodes are checking the tunnel"));
    }
    if let Some((vip, node)) = input.balancer().and_then(|balancer| balancer.stranded.as_ref()) {
        let message = format!(
            "node {node} announces {vip} and has neither a ready pod nor a tunnel to one: if Services share this address, run their \
             pods on one node or set externalTrafficPolicy: Cluster"
        );
        return (false, reason::NO_HEALTHY_BACKENDS, message);
    }
    if let Some((why, message)) = input.balancer().and_then(|balancer| balancer.unannounced.clone()) {
        return (false, why, message);
    }
    if let Some(failure) = input.balancer().and_then(|balancer| balancer.lacks_tunnel.as_ref()) {
        let message = format!(
            "{programmed}; the tunnel check fails, so nodes hand packets to their own kube-proxy: {failure}"
        );
        return (true, reason::PROGRAMMED, message);
    }
    // A load balancer's status has no warnings.
    if let Some(conflict) = input.cni_conflict.as_ref().filter(|_| input.balancer().is_some()) {
        return (true, reason::PROGRAMMED, format!("{programmed}; {}", conflict.message()));
    }
    if let Some(note) = state.notes.get(PACKETS_MERGED) {
        return (true, reason::PROGRAMMED, format!("{programmed}; {PACKETS_MERGED}: {note}"));
    }
    if input.balancer().is_some_and(|balancer| balancer.has_unconfirmed_tunnel) {
        let message = format!(
            "{programmed}; a backend without an agent does not answer the nodes: see status.backends"
        );
        return (true, reason::PROGRAMMED, message);
    }
    (true, reason::PROGRAMMED, programmed + &input.upstream.remark())
}

/// Returns the readiness of an expired filter. It is Ready once no node can still be enforcing it.
fn ended(at: i64, state: &NodeCounts) -> (bool, &'static str, String) {
    let at = jiff::Timestamp::from_millisecond(at).map(|at| format!(" at {at}")).unwrap_or_default();
    let ended = format!("it expired{at} (spec.expiresAt)");
    let nodes = |count| if count == 1 { "1 node".to_owned() } else { format!("{count} nodes") };
    match (state.expired_but_active, state.expired_but_unreachable) {
        (0, 0) => (true, reason::EXPIRED, format!("{ended}: no node enforces it")),
        (0, silent) => {
            let message = format!("{ended}; {} became unreachable while enforcing it", nodes(silent));
            (false, reason::UNREACHABLE, message)
        }
        (some, _) => (false, reason::PENDING, format!("{ended}; it is still enforced on {}", nodes(some))),
    }
}

#[cfg(test)]
mod tests;
