//! Lists policies with their rollouts, the busiest rules, and load balancers with their backends.

use std::collections::BTreeMap;

use sluice_crds::Kind;
use sluice_proto::v1::{HealthProblem, PolicyStatus};

use super::optional_rate::add;
use super::rates::{CounterKey, Counters, qualified_name};
use crate::health;
use crate::live::view::{Backend, Balancer, Policy, Rollout, Rule, RuleSample};

const MAX_RULES: usize = 100;

/// Omits mitigations, which the view lists as attacks.
pub fn list(policies: &[PolicyStatus]) -> Vec<Policy> {
    let declared = policies.iter().filter(|policy| policy.kind != Kind::XdpMitigation.name());
    let mut policies: Vec<_> = declared.map(policy).collect();
    policies.sort_by_key(|policy| (policy.ready, policy.rollout.is_none()));
    policies
}

/// Omits pending changes, which the policies' rows show and which every edit causes.
pub fn other_problems(problems: &[HealthProblem]) -> Vec<String> {
    let shown = health::causes(problems).filter(|one| one.state != "pending" && !health::is_of_source(one));
    shown.map(health::line).collect()
}

fn policy(status: &PolicyStatus) -> Policy {
    let unfinished = status.rollout.clone().filter(|rollout| rollout.phase != "Done");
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
            phase: rollout.phase,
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
        let is_exemption = key.kind == Kind::XdpMitigation.name() && key.rule.starts_with('_');
        counter.packets > 0
            && !is_exemption
            && (key.kind != Kind::XdpLoadBalancer.name() || key.verdict == "drop")
    });
    let mut shown: Vec<_> = shown.collect();
    shown.sort_by(|(_, a), (_, b)| {
        b.pps.unwrap_or(0.0).total_cmp(&a.pps.unwrap_or(0.0)).then(b.packets.cmp(&a.packets))
    });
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
    let mut backends = BTreeMap::<&str, BTreeMap<&str, Backend>>::new();
    for (key, counter) in counters.iter().filter(|(key, _)| key.kind == Kind::XdpLoadBalancer.name()) {
        let Some((_, address)) = key.rule.split_once('>') else { continue };
        let idle = || Backend { address: address.to_owned(), ..Backend::default() };
        let backend = backends.entry(key.policy.as_str()).or_default().entry(address).or_insert_with(idle);
        match key.verdict.as_str() {
            "pass" => {
                (backend.pps, backend.bps) = (add(backend.pps, counter.pps), add(backend.bps, counter.bps))
            }
            "drop" => backend.dropped_pps = add(backend.dropped_pps, counter.pps),
            _ => {}
        }
        // A backend has a drop counter only after its first drop.
        backend.dropped_pps = backend.dropped_pps.or(counter.pps.map(|_| 0.0));
    }
    let balancers =
        policies.iter().filter(|policy| policy.kind == Kind::XdpLoadBalancer.name()).map(|policy| {
            let name = qualified_name(&policy.namespace, &policy.name);
            let mut own = backends.remove(name.as_str()).unwrap_or_default();
            for found in &policy.unhealthy_backends {
                let idle = || Backend { address: found.address.clone(), ..Backend::default() };
                own.entry(&found.address).or_insert_with(idle).unhealthy = Some(found.detail.clone());
            }
            let mut backends: Vec<_> = own.into_values().collect();
            backends.sort_by_key(|backend| backend.unhealthy.is_none());
            Balancer { name, healthy: policy.backends_healthy, total: policy.backends_total, backends }
        });
    let mut balancers: Vec<_> = balancers.collect();
    balancers.sort_by_key(|balancer| balancer.healthy == balancer.total);
    balancers
}
