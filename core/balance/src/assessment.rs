//! Turns the results of this node's checks into the state of each load balancer's backends.

mod backend;
mod outages;
mod proxies;
mod release;
mod strays;
#[cfg(test)]
mod tests;
mod troubles;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::{Duration, Instant};

use sluice_abi::proxy::{CILIUM, KUBE_PROXY};
use sluice_plan::protocol::{TCP, UDP};
use sluice_plan::{BalancerPart, NodePlan};

use crate::checks::kube_proxy::{THIS_NODE, healthz_id, pod_check_id};
use crate::checks::routes::{check_id, is_ping};
use crate::checks::{CheckId, Checks, Health, Paths};
use crate::forwarding::Detours;
use backend::Planned;
use outages::Outages;
use proxies::Proxies;
use troubles::Trouble;

/// A kube-proxy whose port has been closed for this long counts as removed. A restart takes less time.
const PROXY_REMOVAL_TIME: Duration = Duration::from_secs(30);

/// The state of each load balancer, by uid.
pub type Assessment = BTreeMap<String, BalancerState>;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BalancerState {
    /// A backend without an entry is not checked.
    pub backends: BTreeMap<IpAddr, BackendState>,
    pub proxy: Proxy,
    /// kube-proxy has answered on this node, and has not been removed since.
    pub has_kube_proxy: bool,
    /// Cilium's agent and its programs run on this node.
    pub has_cilium: bool,
    /// The backend that is this node.
    pub own_backend: Option<IpAddr>,
    /// The backends of a Service that have stopped answering pings, and still keep their connections.
    pub silent: Vec<IpAddr>,
    /// The other backends that have or had a detour. The leader unsettles their slots if pongs cannot.
    pub bypassed: Vec<IpAddr>,
    /// This node has TCP connections or UDP sessions outside its own slots.
    pub has_tcp_strays: bool,
    pub has_udp_strays: bool,
    /// The leader has [admitted](BalancerPart::is_admitted) this node as a backend.
    pub is_admitted: bool,
    /// The result of this node's check for a ready pod, if it has one.
    pub has_pod: Option<bool>,
    /// See [`Detours::recovered`].
    pub recovered: BTreeSet<IpAddr>,
    /// A backend that is in use has never answered this node's pings, or its first health check is running.
    pub lacks_answers: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BackendState {
    /// The first check is running.
    Unknown,
    Open,
    /// The node is up, but its Service proxy takes no new connections.
    Closed,
    Dead,
}

/// The state of this node's Service proxy for one Service.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Proxy {
    #[default]
    Unknown,
    Open,
    /// The proxy takes no new connections, for this reason.
    Closed(String),
    /// The proxy has never answered or has been removed, so the cluster may use a replacement.
    Absent(String),
}

/// The conclusions from one set of results.
#[derive(Default)]
pub struct Findings {
    pub assessment: Assessment,
    /// One result for each backend of each load balancer, for the operator.
    pub votes: Vec<Health>,
    /// Keyed by load balancer uid.
    pub detours: BTreeMap<String, Detours>,
    /// The flags for this node's pongs.
    pub proxies: u16,
}

#[derive(Default)]
pub struct Assessor {
    /// A program of the CNI runs on the node's interfaces.
    pub has_cni_program: bool,
    /// The agent has a connection to the operator.
    pub is_connected: bool,
    /// The [strays](crate::strays) of this node.
    pub own_strays: u64,
    /// The node has booted, and has not assessed its stored plan yet.
    pub has_booted: bool,
    /// The checks that have ever passed.
    passed: BTreeSet<CheckId>,
    /// The checks that passed before the agent restarted.
    reached_before: BTreeSet<CheckId>,
    /// No backend answered in the previous round.
    heard_nobody: bool,
    /// The start of each running wait: for a backend's first pong, or for the leader to notice that a backend has no pod.
    awaited: BTreeMap<CheckId, Instant>,
    /// The time at which kube-proxy's port closed, if it had answered before.
    proxy_closed_at: Option<Instant>,
    troubles: BTreeMap<Key, Trouble>,
    outages: Outages,
}

/// A balancer's uid and a backend.
type Key = (String, IpAddr);

type Results<'a> = BTreeMap<CheckId, &'a Health>;

/// The inputs of one assessment.
struct Round<'a> {
    checks: &'a Checks,
    paths: &'a Paths,
    results: Results<'a>,
    /// This node's addresses.
    own: &'a [IpAddr],
    proxies: Proxies,
    /// The shared checks that some other node has passed, which shows that the network passes their tunnel.
    working_tunnels: BTreeSet<String>,
    /// The other nodes may have routed around this one.
    was_absent: bool,
    /// Several nodes are silent and none answers, so the fault is probably this node's.
    is_cut_off: bool,
    /// The assessor's state after the previous round.
    troubles: BTreeMap<Key, Trouble>,
    awaited: BTreeMap<CheckId, Instant>,
    now: Instant,
}

impl Round<'_> {
    /// Returns `None` if this node does not check that. A check without a result has found no pod.
    fn has_pod(&self, part: &BalancerPart, node: IpAddr) -> Option<bool> {
        let id = pod_check_id(part, node);
        self.checks.contains_key(&id).then(|| self.results.get(&id).is_some_and(|pods| pods.healthy))
    }

    /// Whether this node routed around the backend after the previous round.
    fn avoids(&self, uid: &str, backend: IpAddr) -> bool {
        self.troubles.get(&(uid.to_owned(), backend)).is_some_and(|trouble| !trouble.detour.is_over)
    }
}

impl Assessor {
    /// Continues from the plan and the detours of an earlier process.
    pub fn resuming(plan: &NodePlan, detours: &BTreeMap<String, Detours>, now: Instant) -> Assessor {
        let mut assessor = Assessor::default();
        assessor.adopt(plan, detours, now);
        for part in plan.balancers.parts.iter().filter(|part| part.balances) {
            let (planned, detours) = (Planned::of(part), detours.get(&part.policy.uid));
            let was_reached = |backend: &&IpAddr| {
                planned.uses(**backend) && detours.is_none_or(|detours| !detours.is_unreached(**backend))
            };
            assessor
                .reached_before
                .extend(planned.backends.iter().filter(was_reached).map(|backend| check_id(part, *backend)));
        }
        assessor
    }

    /// Continues the detours that the kernel has, also those of a load balancer that the plan has replaced.
    pub fn adopt(&mut self, plan: &NodePlan, detours: &BTreeMap<String, Detours>, since: Instant) {
        for part in &plan.balancers.parts {
            for (&backend, &detour) in Detours::find(detours, part).iter().flat_map(|found| &found.backends) {
                self.troubles.entry((part.policy.uid.clone(), backend)).or_insert(Trouble { since, detour });
            }
        }
    }

    /// Whether the findings can change without a new result.
    pub fn has_timers(&self) -> bool {
        !self.troubles.is_empty() || self.proxy_closed_at.is_some() || !self.awaited.is_empty()
    }

    /// `own` are this node's addresses.
    pub fn assess(
        &mut self,
        plan: &NodePlan,
        checks: &Checks,
        paths: &Paths,
        found: &[Health],
        own: &[IpAddr],
        now: Instant,
    ) -> Findings {
        let mut results: Results = found.iter().map(|health| (health.check_id(), health)).collect();
        results.retain(|id, _| checks.contains_key(id));
        self.reached_before.retain(|id| checks.contains_key(id) && !self.passed.contains(id));
        self.passed.retain(|id| checks.contains_key(id));
        self.passed.extend(results.iter().filter(|(_, health)| health.healthy).map(|(id, _)| id.clone()));
        let is_closed = |health: &&Health| !health.healthy && health.cannot_connect();
        self.forget_removed_proxy(results.get(&healthz_id()).is_some_and(is_closed), now);
        let of_others =
            self.passed.iter().chain(&self.reached_before).filter(|id| !own.contains(&id.backend));
        let working_tunnels: BTreeSet<String> = of_others.map(|id| id.policy.clone()).collect();
        let is_remote_ping =
            |id: &CheckId| is_ping(id) && working_tunnels.contains(&id.policy) && !own.contains(&id.backend);
        let pings = results.iter().filter(|(id, _)| is_remote_ping(id));
        let hears_nobody = pings.clone().map(|(_, health)| health.healthy).max() == Some(false);
        if std::mem::replace(&mut self.heard_nobody, hears_nobody) && !hears_nobody {
            // This node's own outage does not count as another's silence.
            self.troubles.values_mut().for_each(|trouble| trouble.since = now);
        }
        let round = Round {
            proxies: Proxies::of(&results, &self.passed, self.has_cni_program),
            was_absent: std::mem::take(&mut self.has_booted) || hears_nobody,
            is_cut_off: hears_nobody && BTreeSet::from_iter(pings.map(|(id, _)| id.backend)).len() > 1,
            working_tunnels,
            troubles: std::mem::take(&mut self.troubles),
            awaited: std::mem::take(&mut self.awaited),
            checks,
            paths,
            results,
            own,
            now,
        };
        let mut findings = Findings { proxies: round.proxies.own, ..Findings::default() };
        plan.balancers.parts.iter().for_each(|part| self.assess_balancer(part, &round, &mut findings));
        self.outages.retain(|ping| checks.contains_key(ping));
        findings
    }

    fn assess_balancer(&mut self, part: &BalancerPart, round: &Round, findings: &mut Findings) {
        let (uid, planned) = (&part.policy.uid, Planned::of(part));
        let mut own_targets = part.targets.iter().filter(|target| round.own.contains(&target.backend));
        let mut state = BalancerState {
            proxy: self.proxy(part, round),
            has_kube_proxy: self.passed.contains(&healthz_id()),
            has_cilium: round.proxies.own & CILIUM != 0,
            has_pod: round.has_pod(part, THIS_NODE),
            has_tcp_strays: self.own_strays_in(part, TCP) != 0,
            has_udp_strays: self.own_strays_in(part, UDP) != 0,
            is_admitted: own_targets.any(|target| part.is_admitted(target)),
            own_backend: planned.backends.iter().copied().find(|backend| round.own.contains(backend)),
            ..BalancerState::default()
        };
        let mut detours = Detours { may_hand_off: may_hand_off(part, &state.proxy), ..Detours::default() };
        detours.strays.insert(THIS_NODE, self.own_strays_in(part, TCP) | self.own_strays_in(part, UDP));
        for &address in &planned.backends {
            let Some(backend) = self.observe(&planned, address, &state.proxy, round) else { continue };
            state.lacks_answers |= backend.owes_answer;
            state.backends.extend(backend.will_be_checked.then_some((address, backend.state)));
            let has_pod = part.service.health_port == 0 || round.has_pod(part, address) == Some(true);
            let is_open = has_pod && backend.state == BackendState::Open;
            state.recovered.extend((is_open && part.fallback.excludes(address)).then_some(address));
            let trouble = self.update_trouble(&planned, &backend, round);
            let may_return =
                backend.is_silent && trouble.is_some_and(|trouble| trouble.may_return(round.now));
            state.silent.extend(may_return.then_some(address));
            detours.strays.insert(address, strays::of_backend(part, &backend, may_return, round));
            // A vote against the backend ends its connections.
            findings.votes.extend(round.results.get(&backend.check).map(|health| Health {
                policy: uid.clone(),
                healthy: health.healthy || may_return,
                proxies: None,
                strays: None,
                ..Health::clone(health)
            }));
            let Some(Trouble { detour, .. }) = trouble else { continue };
            detours.backends.insert(address, detour);
            detours.answering.extend((backend.answers && !detour.is_over).then_some(address));
            state.bypassed.extend((detour.has_connections && !may_return).then_some(address));
        }
        detours.strays.retain(|_, groups| *groups != 0);
        detours.without_pods = self.find_without_pods(part, &state, round);
        let has_fallback = planned.with_slots.is_empty() && !state.recovered.is_empty();
        if !detours.backends.is_empty() || !detours.strays.is_empty() || has_fallback {
            (detours.recovered, detours.vips) = (state.recovered.clone(), part.vips.clone());
            findings.detours.insert(uid.clone(), detours);
        }
        findings.assessment.insert(uid.clone(), state);
    }

    fn forget_removed_proxy(&mut self, is_closed: bool, now: Instant) {
        let is_missed = is_closed && self.passed.contains(&healthz_id());
        self.proxy_closed_at = is_missed.then(|| self.proxy_closed_at.unwrap_or(now));
        if self.proxy_closed_at.is_some_and(|since| now >= since + PROXY_REMOVAL_TIME) {
            self.passed.remove(&healthz_id());
        }
    }

    fn proxy(&self, part: &BalancerPart, round @ Round { results, proxies, .. }: &Round) -> Proxy {
        if !part.settings.is_service {
            return Proxy::Unknown;
        }
        let pods = results.get(&pod_check_id(part, THIS_NODE)).filter(|_| part.service.health_port != 0);
        match (pods, results.get(&healthz_id())) {
            _ if proxies.lacks(CILIUM) => Proxy::Closed(
                "Cilium has not attached its programs, or does not answer on its health port".to_owned(),
            ),
            (Some(pods), _) if pods.healthy => Proxy::Open,
            (Some(pods), _) if has_refused(pods) => {
                Proxy::Closed(format!("kube-proxy has no ready pod here: {}", pods.detail))
            }
            (_, Some(healthz)) if !healthz.healthy => {
                let reason = format!("kube-proxy is not healthy: {}", healthz.detail);
                let is_expected = self.passed.contains(&healthz_id()) || proxies.lacks(KUBE_PROXY);
                let is_absent = healthz.cannot_connect() && !is_expected;
                if is_absent { Proxy::Absent(reason) } else { Proxy::Closed(reason) }
            }
            (Some(pods), _) if self.lacks_service(part, round) => Proxy::Closed(format!(
                "kube-proxy has not opened the Service's health check port: {}",
                pods.detail
            )),
            (_, Some(_)) if part.service.health_port == 0 => Proxy::Open,
            _ => Proxy::Unknown,
        }
    }

    /// Whether the Service's health check port has never passed on this node, although it passes on another one.
    fn lacks_service(&self, part: &BalancerPart, round: &Round) -> bool {
        !self.passed.contains(&pod_check_id(part, THIS_NODE))
            && part.targets.iter().any(|target| round.has_pod(part, target.backend) == Some(true))
    }
}

/// An unreachable port does not prove that there are no pods, because a firewall may block it.
fn has_refused(health: &Health) -> bool {
    !health.healthy && !health.cannot_connect()
}

/// Whether the node's own Service proxy can take new connections.
pub(crate) fn may_hand_off(part: &BalancerPart, proxy: &Proxy) -> bool {
    match proxy {
        Proxy::Open => true,
        Proxy::Unknown | Proxy::Absent(_) => part.settings.is_service && part.service.health_port == 0,
        Proxy::Closed(_) => false,
    }
}
