//! Determines which VIPs this node can serve.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use sluice_plan::BalancerPart;

use crate::assessment::{Assessment, BackendState, BalancerState, Proxy, may_hand_off};
use crate::view::View;

/// This node's own knowledge of the backends.
pub struct Backends<'a> {
    /// Returns `None` while the path to a backend is unknown.
    pub has_path: &'a dyn Fn(IpAddr) -> Option<bool>,
    pub assessment: &'a Assessment,
    /// The node has been without the operator for so long that the plan's verdicts may be outdated.
    pub is_alone: bool,
}

/// This node's ability to serve a VIP, from the worst to the best.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Fitness {
    Unfit,
    /// The node can only keep open connections alive and refuse new ones.
    LastResort,
    Unknown,
    Fit,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Readiness {
    ready: BTreeSet<IpAddr>,
    /// The VIPs in `ready` that this node should leave to any node that can take new connections.
    pub last_resort: BTreeSet<IpAddr>,
    /// VIPs with a backend whose state is not known yet. They keep their previous state.
    pub unknown: BTreeSet<IpAddr>,
}

impl Backends<'_> {
    /// Combines this node's path to a backend with the result of its check.
    fn state(&self, state: &BalancerState, backend: IpAddr, is_service: bool) -> BackendState {
        match ((self.has_path)(backend), state.backends.get(&backend)) {
            // The node routes around a backend only after its check has failed.
            (_, Some(BackendState::Unknown)) if is_service => BackendState::Unknown,
            (Some(false), _) | (_, Some(BackendState::Dead)) => BackendState::Dead,
            (None, _) => BackendState::Unknown,
            (_, Some(checked)) if is_service => *checked,
            _ => BackendState::Open,
        }
    }

    /// Returns how well this node serves one VIP, through a tunnel or by itself.
    /// `planned` holds the VIP's backends that have slots in the plan.
    fn fitness(&self, part: &BalancerPart, planned: &BTreeSet<IpAddr>) -> Fitness {
        let is_service = part.settings.is_service;
        let unassessed = BalancerState::default();
        let state = match self.assessment.get(&part.policy.uid) {
            None if is_service => return Fitness::Unknown,
            state => state.unwrap_or(&unassessed),
        };
        let is_tunnelled = |backend: &&IpAddr| {
            !is_service || (!part.service.without_tunnel && Some(**backend) != state.own_backend)
        };
        let backend_fitnesses = planned.iter().chain(&state.recovered).filter(is_tunnelled).map(|backend| {
            match self.state(state, *backend, is_service) {
                BackendState::Open => Fitness::Fit,
                BackendState::Unknown => Fitness::Unknown,
                BackendState::Closed => Fitness::LastResort,
                // The default check may be the only thing that fails, as behind a firewall.
                BackendState::Dead if part.has_default_check && (self.has_path)(*backend) == Some(true) => {
                    Fitness::LastResort
                }
                BackendState::Dead => Fitness::Unfit,
            }
        });
        let by_tunnel = backend_fitnesses.max().unwrap_or(Fitness::Unfit);
        // Until the first tunnel check ends, the node does not know whether it must use its own kube-proxy.
        if !is_service || by_tunnel == Fitness::Unknown {
            return by_tunnel;
        }
        by_tunnel.max(self.own_fitness(part, state, planned))
    }

    /// Returns how well this node's own kube-proxy serves a Service. The plan counts only where the node's checks cannot tell.
    fn own_fitness(&self, part: &BalancerPart, state: &BalancerState, planned: &BTreeSet<IpAddr>) -> Fitness {
        if may_hand_off(part, &state.proxy) {
            let is_excluded =
                !self.is_alone && state.own_backend.is_some_and(|backend| part.fallback.excludes(backend));
            return if is_excluded { Fitness::LastResort } else { Fitness::Fit };
        }
        match state.proxy {
            Proxy::Unknown if state.is_admitted => Fitness::Fit,
            _ if state.is_admitted || planned.is_empty() => Fitness::LastResort,
            _ => Fitness::Unfit,
        }
    }

    /// Whether a Service that the plan calls empty may have a pod again.
    fn has_revived(&self, part: &BalancerPart) -> bool {
        let Some(state) = self.assessment.get(&part.policy.uid) else { return false };
        part.service.is_empty && state.has_pod.unwrap_or(self.is_alone)
    }
}

impl Readiness {
    /// A VIP is ready if one of its load balancers has a backend. A node that cannot serve all of them is its last resort.
    pub(super) fn of(view: &View, backends: &Backends<'_>) -> Readiness {
        let mut best_fitness = BTreeMap::new();
        let mut incomplete = BTreeSet::new();
        for part in view.balanced() {
            for (vip, planned) in planned_backends(part) {
                if part.advertising.withdrawn.contains(&vip) && !backends.has_revived(part) {
                    continue;
                }
                let fitness = backends.fitness(part, &planned);
                let best = best_fitness.entry(vip).or_insert(Fitness::Unfit);
                *best = fitness.max(*best);
                if fitness <= Fitness::LastResort && !part.service.is_empty {
                    incomplete.insert(vip);
                }
            }
        }

        let mut readiness = Readiness::default();
        for (vip, fitness) in best_fitness {
            match fitness {
                Fitness::Unfit => {}
                Fitness::Unknown => {
                    readiness.unknown.insert(vip);
                }
                Fitness::LastResort | Fitness::Fit => {
                    readiness.ready.insert(vip);
                    if fitness == Fitness::LastResort || incomplete.contains(&vip) {
                        readiness.last_resort.insert(vip);
                    }
                }
            }
        }
        readiness
    }

    /// Returns the VIPs to advertise, given those that were advertised before.
    pub fn serving(&self, before: &BTreeSet<IpAddr>) -> BTreeSet<IpAddr> {
        let unchanged = self.unknown.intersection(before);
        self.ready.iter().chain(unchanged).copied().collect()
    }
}

/// Returns the backends that have slots in the plan, for each VIP of the load balancer.
fn planned_backends(part: &BalancerPart) -> BTreeMap<IpAddr, BTreeSet<IpAddr>> {
    let mut planned: BTreeMap<_, _> = part.vips.iter().map(|vip| (vip.address, BTreeSet::new())).collect();
    for target in part.targets.iter().filter(|target| target.healthy) {
        let Some(vip) = part.vips.get(target.vip as usize) else { continue };
        planned.entry(vip.address).or_default().insert(target.backend);
    }
    planned
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::{BACKEND, VIP, ip, view};

    fn serves(view: &View, path: Option<bool>, failing: &[(&str, IpAddr)], served_before: bool) -> bool {
        let dead = |&(uid, backend): &(&str, IpAddr)| {
            (
                uid.to_owned(),
                BalancerState {
                    backends: [(backend, BackendState::Dead)].into(),
                    ..BalancerState::default()
                },
            )
        };
        let backends = Backends {
            has_path: &|_| path,
            is_alone: false,
            assessment: &failing.iter().map(dead).collect(),
        };
        let before = served_before.then(|| ip(VIP)).into_iter().collect();
        Readiness::of(view, &backends).serving(&before).contains(&ip(VIP))
    }

    #[test]
    fn a_vip_needs_a_reachable_backend_that_does_not_fail() {
        let view = view(|_| ());
        assert!(serves(&view, Some(true), &[("another policy", ip(BACKEND))], false));
        assert!(!serves(&view, Some(true), &[("", ip(BACKEND))], true));
        assert!(!serves(&view, Some(false), &[], true));
    }

    #[test]
    fn a_node_without_a_pod_attracts_a_local_service_only_through_the_tunnel() {
        let closed = || Proxy::Closed(String::new());
        for (without_tunnel, remote, proxy, has_pods, expected) in [
            (false, BackendState::Open, closed(), true, Fitness::Fit),
            (true, BackendState::Open, closed(), true, Fitness::Unfit),
            (false, BackendState::Dead, closed(), true, Fitness::Unfit),
            (false, BackendState::Closed, closed(), true, Fitness::LastResort),
            (false, BackendState::Unknown, Proxy::Open, true, Fitness::Unknown),
            (false, BackendState::Dead, Proxy::Open, true, Fitness::Fit),
            (true, BackendState::Open, closed(), false, Fitness::LastResort),
        ] {
            let mut part = BalancerPart::default();
            (part.settings.is_service, part.service.health_port) = (true, 30000);
            part.service.without_tunnel = without_tunnel;
            let state =
                BalancerState { backends: [(ip(BACKEND), remote)].into(), proxy, ..BalancerState::default() };
            let backends = Backends {
                has_path: &|_| Some(true),
                is_alone: false,
                assessment: &[(String::new(), state)].into(),
            };
            let planned = has_pods.then(|| ip(BACKEND)).into_iter().collect();
            assert_eq!(backends.fitness(&part, &planned), expected, "{without_tunnel} {remote:?}");
        }
    }

    #[test]
    fn a_withdrawn_service_leaves_its_vip_to_the_load_balancers_that_share_it() {
        let mut empty = view(|part| {
            (part.settings.is_service, part.service.is_empty) = (true, true);
            part.advertising.withdrawn = vec![ip(VIP)];
        });
        assert!(!serves(&empty, Some(true), &[], true));
        let other = view(|_| ()).plan.balancers.parts[0].clone();
        std::sync::Arc::make_mut(&mut empty.plan).balancers.parts.push(other);
        assert!(serves(&empty, Some(true), &[], false));
    }

    #[test]
    fn a_withdrawn_service_returns_when_the_node_sees_a_pod_or_cannot_tell_without_the_operator() {
        let empty = view(|part| {
            (part.settings.is_service, part.service.is_empty) = (true, true);
            part.advertising.withdrawn = vec![ip(VIP)];
        });
        for (has_pod, is_alone, expected) in
            [(Some(true), false, 1), (Some(false), true, 0), (None, false, 0), (None, true, 1)]
        {
            let state = BalancerState { proxy: Proxy::Open, has_pod, ..BalancerState::default() };
            let backends = Backends {
                has_path: &|_| Some(true),
                is_alone,
                assessment: &[(String::new(), state)].into(),
            };
            assert_eq!(Readiness::of(&empty, &backends).ready.len(), expected, "{has_pod:?} {is_alone}");
        }
    }

    #[test]
    fn a_node_with_a_pod_is_fit_unless_a_connected_operator_objects() {
        for (is_excluded, is_alone, expected) in
            [(false, false, Fitness::Fit), (true, false, Fitness::LastResort), (true, true, Fitness::Fit)]
        {
            let mut part = BalancerPart::default();
            (part.settings.is_service, part.service.health_port) = (true, 30000);
            part.fallback.excluded.extend(is_excluded.then(|| ip(BACKEND)));
            let state = BalancerState {
                proxy: Proxy::Open,
                own_backend: Some(ip(BACKEND)),
                ..BalancerState::default()
            };
            let backends = Backends {
                has_path: &|_| Some(true),
                is_alone,
                assessment: &[(String::new(), state)].into(),
            };
            assert_eq!(backends.fitness(&part, &BTreeSet::new()), expected);
        }
    }

    #[test]
    fn an_unknown_path_keeps_the_previous_state() {
        for before in [false, true] {
            assert_eq!(serves(&view(|_| ()), None, &[], before), before);
        }
    }

    #[test]
    fn a_node_that_cannot_balance_serves_nothing() {
        let inactive = View { inactive: [0].into(), ..view(|_| ()) };
        let (backend_only, draining) =
            (view(|part| part.balances = false), view(|part| part.targets[0].healthy = false));
        for view in [inactive, backend_only, draining] {
            assert!(!serves(&view, Some(true), &[], true), "{view:?}");
        }
    }

    #[test]
    fn a_service_waits_for_the_first_check_of_a_backend_without_a_path() {
        let view = view(|part| part.settings.is_service = true);
        let backends = [(ip(BACKEND), BackendState::Unknown)].into();
        let state = BalancerState { backends, proxy: Proxy::Open, ..BalancerState::default() };
        let backends = Backends {
            has_path: &|_| Some(false),
            is_alone: false,
            assessment: &[(String::new(), state)].into(),
        };
        assert_eq!(Readiness::of(&view, &backends).serving(&BTreeSet::new()), BTreeSet::new());
    }

    #[test]
    fn a_node_that_serves_only_one_load_balancer_of_a_vip_is_its_last_resort() {
        let mut shared = view(|_| ());
        let unserved = view(|part| part.targets[0].healthy = false).plan.balancers.parts[0].clone();
        std::sync::Arc::make_mut(&mut shared.plan).balancers.parts.push(unserved);
        let backends =
            Backends { has_path: &|_| Some(true), is_alone: false, assessment: &Assessment::new() };
        assert_eq!(Readiness::of(&shared, &backends).last_resort, [ip(VIP)].into());
    }
}
