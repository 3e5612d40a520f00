//! Assesses one load balancer: this node's Service proxy, the state of each backend, and the detours that follow.

use std::net::IpAddr;
use std::time::Duration;

use sluice_abi::proxy::{CILIUM, KUBE_PROXY};
use sluice_plan::BalancerPart;
use sluice_plan::protocol::{TCP, UDP};

use super::backend::{Observed, Planned};
use super::troubles::Trouble;
use super::{
    Assessor, BackendState, BalancerState, Findings, MISSING_RULES, Proxy, ProxyRules, Round, has_refused,
    may_hand_off, strays,
};
use crate::checks::kube_proxy::{THIS_NODE, has_local_policy, healthz_id, pod_check_id};
use crate::checks::{CheckId, Health};
use crate::forwarding::Detours;
use crate::strays::bits_of;

/// A working kube-proxy writes a new Service's rules within this time. By default, it writes at most once per second.
const RULES_WAIT: Duration = Duration::from_secs(4);

impl Assessor {
    pub(super) fn assess_balancer(&mut self, part: &BalancerPart, round: &Round, findings: &mut Findings) {
        let planned = Planned::of(part);
        let mut state = self.own_state(part, &planned, round);
        let mut detours = Detours { may_hand_off: may_hand_off(part, &state.proxy), ..Detours::default() };
        detours.strays.insert(THIS_NODE, self.own_strays_in(part, TCP) | self.own_strays_in(part, UDP));
        let has_udp_port = part.vips.iter().any(|vip| vip.protocol == UDP);

        for &address in &planned.backends {
            let Some(backend) = self.observe(&planned, address, &state.proxy, round) else { continue };
            state.add_backend(part, address, &backend, round);

            let trouble = self.update_trouble(&planned, &backend, round);
            detours.has_stale_claims |= has_udp_port && self.outages.is_recent(&backend.check);
            let may_return =
                backend.is_silent && trouble.is_some_and(|trouble| trouble.may_return(round.now));
            if may_return {
                state.silent.push(address);
            }
            detours.strays.insert(address, strays::of_backend(part, &backend, may_return, round));
            if let Some(health) = round.results.get(&backend.check) {
                findings.votes.push(vote(part, health, may_return));
            }

            let Some(Trouble { detour, .. }) = trouble else { continue };
            detours.backends.insert(address, detour);
            if backend.answers && !detour.is_over {
                detours.answering.insert(address);
            }
            if detour.has_connections && !may_return {
                state.bypassed.push(address);
            }
        }
        detours.strays.retain(|_, groups| *groups != 0);
        detours.without_pods = self.find_without_pods(part, &state, round);

        let uid = &part.policy.uid;
        let has_fallback = planned.with_slots.is_empty() && !state.recovered.is_empty();
        if !detours.backends.is_empty()
            || !detours.strays.is_empty()
            || has_fallback
            || detours.has_stale_claims
        {
            detours.recovered = state.recovered.clone();
            detours.vips = part.vips.clone();
            findings.detours.insert(uid.clone(), detours);
        }
        findings.assessment.insert(uid.clone(), state);
    }

    /// Returns the part of the load balancer's state that describes this node.
    fn own_state(&mut self, part: &BalancerPart, planned: &Planned, round: &Round) -> BalancerState {
        let mut own_targets =
            part.targets.iter().filter(|target| round.own_addresses.contains(&target.backend));
        let rules = self.rules(part, round);
        let proxy = match rules {
            ProxyRules::Missing => Proxy::Closed(MISSING_RULES.to_owned()),
            ProxyRules::Present | ProxyRules::Awaited => self.proxy(part, round),
        };
        BalancerState {
            proxy,
            rules,
            has_kube_proxy: self.passed.contains(&healthz_id()),
            has_cilium: round.proxies.own & CILIUM != 0,
            has_pod: round.has_pod(part, THIS_NODE),
            has_tcp_strays: self.own_strays & bits_of(part, TCP) != 0,
            has_udp_strays: self.own_strays & bits_of(part, UDP) != 0,
            is_admitted: own_targets.any(|target| part.is_admitted(target)),
            own_backend: planned
                .backends
                .iter()
                .copied()
                .find(|backend| round.own_addresses.contains(backend)),
            ..BalancerState::default()
        }
    }

    fn rules(&mut self, part: &BalancerPart, round: &Round) -> ProxyRules {
        if !self.untranslated.contains(&part.policy.uid) {
            return ProxyRules::Present;
        }
        let wait = CheckId { policy: format!("rules {}", part.policy.uid), backend: THIS_NODE };
        let has_waited = self.continue_wait(&wait, RULES_WAIT, round);
        if has_waited { ProxyRules::Missing } else { ProxyRules::Awaited }
    }

    /// Returns the state of this node's Service proxy. The Service's health check port takes precedence over kube-proxy's own health.
    fn proxy(&self, part: &BalancerPart, round: &Round) -> Proxy {
        if !part.settings.is_service {
            return Proxy::Unknown;
        }
        if round.proxies.lacks(CILIUM) {
            let reason = "Cilium has not attached its programs, or does not answer on its health port";
            return Proxy::Closed(reason.to_owned());
        }

        let has_health_port = has_local_policy(part);
        let pods = if has_health_port { round.results.get(&pod_check_id(part, THIS_NODE)) } else { None };
        match (pods, round.results.get(&healthz_id())) {
            (Some(pods), _) if pods.healthy => Proxy::Open,
            (Some(pods), _) if has_refused(pods) => {
                Proxy::Closed(format!("kube-proxy has no ready pod here: {}", pods.detail))
            }
            (_, Some(healthz)) if !healthz.healthy => {
                let reason = format!("kube-proxy is not healthy: {}", healthz.detail);
                let is_expected = self.passed.contains(&healthz_id()) || round.proxies.lacks(KUBE_PROXY);
                let is_absent = healthz.cannot_connect() && !is_expected;
                if is_absent { Proxy::Absent(reason) } else { Proxy::Closed(reason) }
            }
            (Some(pods), _) if self.lacks_service(part, round) => Proxy::Closed(format!(
                "kube-proxy has not opened the Service's health check port: {}",
                pods.detail
            )),
            (_, Some(_)) if !has_health_port => Proxy::Open,
            _ => Proxy::Unknown,
        }
    }

    /// Whether the Service's health check port has never passed on this node, although it passes on another one.
    fn lacks_service(&self, part: &BalancerPart, round: &Round) -> bool {
        !self.passed.contains(&pod_check_id(part, THIS_NODE))
            && part.targets.iter().any(|target| round.has_pod(part, target.backend) == Some(true))
    }
}

impl BalancerState {
    fn add_backend(&mut self, part: &BalancerPart, address: IpAddr, backend: &Observed, round: &Round) {
        self.lacks_answers |= backend.owes_answer;
        if backend.will_be_checked {
            self.backends.insert(address, backend.state);
        }
        let reaches_pod = !has_local_policy(part) || round.has_pod(part, address) == Some(true);
        if reaches_pod && backend.state == BackendState::Open && part.fallback.excludes(address) {
            self.recovered.insert(address);
        }
    }
}

/// Returns this node's vote on a backend. A vote against it ends its connections, so a silent one counts as healthy while it `may_return`.
fn vote(part: &BalancerPart, health: &Health, may_return: bool) -> Health {
    Health {
        policy: part.policy.uid.clone(),
        healthy: health.healthy || may_return,
        proxies: None,
        strays: None,
        ..health.clone()
    }
}
