//! Lists policies with their rollouts, the busiest rules, and load balancers with their backends.

use std::collections::BTreeMap;

use sluice_crds::{Kind, RolloutPhase};
use sluice_proto::v1::{ListPoliciesResponse, PolicyStatus};

use super::optional_rate::add;
use super::rates::{Counter, CounterKey, Counters, qualified_name};
use crate::counter_name;
use crate::health;
use crate::health::causes::Severity;
use crate::live::view::{Backend, Balancer, Policy, Rollout, Rule, RuleSample};
use crate::rollout::state::phase_of;

const MAX_RULES: usize = 100;

/// Omits mitigations, which the view lists as attacks.
pub fn list(policies: &[PolicyStatus]) -> Vec<Policy> {
    let declared = policies.iter().filter(|policy| policy.kind != Kind::XdpMitigation.name());
    let mut policies: Vec<_> = declared.map(policy).collect();
    policies.sort_by_key(|policy| (policy.ready, policy.rollout.is_none()));
    policies
}

/// Omits pending changes, which the policies' rows show and which every edit causes.
pub fn other_problems(response: &ListPoliciesResponse) -> Vec<String> {
    let causes = health::causes::of(response);
    let shown = causes
        .iter()
        .filter(|cause| cause.severity != Severity::Waiting && !health::is_unapplied_source(cause));
    shown.map(health::cause_line).collect()
}

fn policy(status: &PolicyStatus) -> Policy {
    let unfinished = status.rollout.clone().filter(|rollout| phase_of(rollout) != RolloutPhase::Done);
    Policy {
        kind: status.kind.clone(),
        name: qualified_name(&status.namespace, &status.name),
        mode: status.mode.clone(),
        ready: status.ready == "True",
        reason: status.reason.clone(),
        message: status.message.clone(),
        programmed: status.programmed,
        desired: status.desired,
        rollout: unfinished.map(|rollout| Rollout {
            phase: phase_of(&rollout),
            wave: rollout.wave,
            updated: rollout.updated,
            total: rollout.total,
            message: rollout.message,
        }),
    }
}

/// Omits the packets that load balancers deliver, which the view lists by backend, and those that mitigations exempt.
pub fn busiest_rules(
    counters: &Counters,
    latest_packets: impl Fn(&CounterKey) -> Vec<RuleSample>,
) -> Vec<Rule> {
    let shown = counters.iter().filter(|(key, counter)| {
        let is_exemption = key.kind == Kind::XdpMitigation.name() && counter_name::is_built_in(&key.rule);
        let is_delivered = key.kind == Kind::XdpLoadBalancer.name() && key.verdict != "drop";
        counter.packets > 0 && !is_exemption && !is_delivered
    });

    let mut shown: Vec<_> = shown.collect();
    let pps = |counter: &Counter| counter.pps.unwrap_or(0.0);
    shown.sort_by(|(_, a), (_, b)| pps(b).total_cmp(&pps(a)).then(b.packets.cmp(&a.packets)));
    let rules = shown.into_iter().take(MAX_RULES).map(|(key, counter)| Rule {
        kind: key.kind.clone(),
        policy: key.policy.clone(),
        rule: key.rule.clone(),
        verdict: key.verdict.clone(),
        pps: counter.pps,
        bps: counter.bps,
        packets: counter.packets,
        samples: latest_packets(key),
    });
    rules.collect()
}

/// Unhealthy backends and their load balancers come first.
pub fn balancers(policies: &[PolicyStatus], counters: &Counters) -> Vec<Balancer> {
    let mut backends_by_balancer = backend_rates(counters);
    let mut balancers = Vec::new();
    for policy in policies.iter().filter(|policy| policy.kind == Kind::XdpLoadBalancer.name()) {
        let name = qualified_name(&policy.namespace, &policy.name);
        let mut by_address = backends_by_balancer.remove(name.as_str()).unwrap_or_default();
        for unhealthy in &policy.unhealthy_backends {
            let backend =
                by_address.entry(&unhealthy.address).or_insert_with(|| idle_backend(&unhealthy.address));
            backend.unhealthy = Some(unhealthy.detail.clone());
        }
        let mut backends: Vec<_> = by_address.into_values().collect();
        backends.sort_by_key(|backend| backend.unhealthy.is_none());
        balancers.push(Balancer {
            name,
            healthy: policy.backends_healthy,
            total: policy.backends_total,
            backends,
        });
    }
    balancers.sort_by_key(|balancer| balancer.healthy == balancer.total);
    balancers
}

fn idle_backend(address: &str) -> Backend {
    Backend { address: address.to_owned(), ..Backend::default() }
}

/// Sums the rates of each backend. Returns the backends by load balancer and address.
fn backend_rates(counters: &Counters) -> BTreeMap<&str, BTreeMap<&str, Backend>> {
    let mut backends = BTreeMap::<&str, BTreeMap<&str, Backend>>::new();
    for (key, counter) in counters.iter().filter(|(key, _)| key.kind == Kind::XdpLoadBalancer.name()) {
        let Some(address) = counter_name::backend(&key.rule) else { continue };
        let by_address = backends.entry(key.policy.as_str()).or_default();
        let backend = by_address.entry(address).or_insert_with(|| idle_backend(address));
        match key.verdict.as_str() {
            "pass" => {
                backend.pps = add(backend.pps, counter.pps);
                backend.bps = add(backend.bps, counter.bps);
            }
            "drop" => backend.dropped_pps = add(backend.dropped_pps, counter.pps),
            _ => {}
        }
        // A backend has a drop counter only after its first drop.
        if backend.dropped_pps.is_none() && counter.pps.is_some() {
            backend.dropped_pps = Some(0.0);
        }
    }
    backends
}
