//! Turns the results of this node's checks into the state of each load balancer's backends.

mod backend;
mod balancer;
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

use sluice_plan::{BalancerPart, NodePlan};

use crate::checks::kube_proxy::{has_cluster_policy, healthz_id, pod_check_id};
use crate::checks::routes::{check_id, is_ping};
use crate::checks::{CheckId, Checks, Health, Paths};
use crate::forwarding::Detours;
use backend::Planned;
use outages::Outages;
use proxies::Proxies;
use troubles::Trouble;

/// A kube-proxy whose port has been closed for this long counts as removed. A restart takes less time.
const PROXY_REMOVAL_TIME: Duration = Duration::from_secs(30);

/// The description of [`ProxyRules::Missing`].
pub const MISSING_RULES: &str = "kube-proxy has not loaded the Service: check that it reaches the API server";

/// The state of each load balancer, by uid.
pub type Assessment = BTreeMap<String, BalancerState>;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BalancerState {
    /// A backend without an entry is not checked.
    pub backends: BTreeMap<IpAddr, BackendState>,
    pub proxy: Proxy,
    pub rules: ProxyRules,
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

/// The state of this node's Service proxy for a Service.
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

/// Whether this node's kube-proxy has written the rules for a Service's address.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ProxyRules {
    /// It has, or the node cannot tell.
    #[default]
    Present,
    /// A working kube-proxy may still be about to write them.
    Awaited,
    Missing,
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
    /// The uids of the Services whose address kube-proxy does not translate.
    pub untranslated: BTreeSet<String>,
    /// The node has booted, and has not assessed its stored plan yet.
    pub has_booted: bool,
    /// The checks that have ever passed.
    passed: BTreeSet<CheckId>,
    /// The checks that passed before the agent restarted.
    reached_before: BTreeSet<CheckId>,
    /// No backend answered in the previous round.
    had_no_answer: bool,
    /// The start of each running wait: for a backend's first pong, or for the leader to notice that a backend has no pod.
    awaited: BTreeMap<CheckId, Instant>,
    /// The time at which kube-proxy's port closed, if it had answered before.
    proxy_closed_at: Option<Instant>,
    troubles: BTreeMap<BackendId, Trouble>,
    outages: Outages,
}

/// One backend of the load balancer with this uid.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct BackendId {
    uid: String,
    address: IpAddr,
}

type Results<'a> = BTreeMap<CheckId, &'a Health>;

/// The inputs of one assessment.
struct Round<'a> {
    checks: &'a Checks,
    paths: &'a Paths,
    results: Results<'a>,
    own_addresses: &'a [IpAddr],
    proxies: Proxies,
    /// The shared checks that some other node has passed, which shows that the network passes their tunnel.
    working_tunnels: BTreeSet<String>,
    /// The other nodes may have routed around this one.
    was_absent: bool,
    /// Several nodes are silent and none answers, so the fault is probably this node's.
    is_cut_off: bool,
    /// The assessor's troubles after the previous round.
    troubles: BTreeMap<BackendId, Trouble>,
    /// The assessor's running waits after the previous round.
    awaited: BTreeMap<CheckId, Instant>,
    now: Instant,
}

impl Round<'_> {
    /// Whether `node` has a ready pod of the Service. Returns `None` if this node has no such check, and false while it has no result.
    fn has_pod(&self, part: &BalancerPart, node: IpAddr) -> Option<bool> {
        let id = pod_check_id(part, node);
        self.checks.contains_key(&id).then(|| self.results.get(&id).is_some_and(|pods| pods.healthy))
    }

    /// Whether this node routed around the backend after the previous round.
    fn avoids(&self, uid: &str, backend: IpAddr) -> bool {
        let id = BackendId { uid: uid.to_owned(), address: backend };
        self.troubles.get(&id).is_some_and(|trouble| !trouble.detour.is_over)
    }
}

impl Assessor {
    /// Continues from the plan and the detours of an earlier process.
    pub fn resuming(plan: &NodePlan, detours: &BTreeMap<String, Detours>, now: Instant) -> Assessor {
        let mut assessor = Assessor::default();
        assessor.adopt(plan, detours, now);
        for part in plan.balancers.parts.iter().filter(|part| part.balances) {
            let planned = Planned::of(part);
            let detours = detours.get(&part.policy.uid);
            for &backend in &planned.backends {
                let was_reached =
                    planned.uses(backend) && detours.is_none_or(|detours| !detours.is_unreached(backend));
                if was_reached {
                    assessor.reached_before.insert(check_id(part, backend));
                }
            }
        }
        assessor
    }

    /// Continues the detours that the kernel has, also those of a load balancer that the plan has replaced.
    pub fn adopt(&mut self, plan: &NodePlan, detours: &BTreeMap<String, Detours>, since: Instant) {
        for part in &plan.balancers.parts {
            let Some(detours) = Detours::find(detours, part) else { continue };
            for (&backend, &detour) in &detours.backends {
                let id = BackendId { uid: part.policy.uid.clone(), address: backend };
                self.troubles.entry(id).or_insert(Trouble { since, detour });
            }
        }
    }

    /// Whether the findings can change without a new result.
    pub fn has_timers(&self) -> bool {
        !self.troubles.is_empty()
            || self.proxy_closed_at.is_some()
            || !self.awaited.is_empty()
            || !self.outages.is_empty()
    }

    /// Draws the conclusions from the current results of the checks.
    pub fn assess(
        &mut self,
        plan: &NodePlan,
        checks: &Checks,
        paths: &Paths,
        healths: &[Health],
        own_addresses: &[IpAddr],
        now: Instant,
    ) -> Findings {
        let mut results: Results = healths.iter().map(|health| (health.check_id(), health)).collect();
        results.retain(|id, _| checks.contains_key(id));
        self.note_passed_checks(checks, &results);
        self.forget_removed_proxy(&results, now);
        self.outages.expire(|ping| checks.contains_key(ping), now);

        let working_tunnels = self.working_tunnels(own_addresses);
        let is_remote_ping = |id: &CheckId| {
            is_ping(id) && working_tunnels.contains(&id.policy) && !own_addresses.contains(&id.backend)
        };
        let pings = results.iter().filter(|(id, _)| is_remote_ping(id));
        let pinged_backends = BTreeSet::from_iter(pings.clone().map(|(id, _)| id.backend));
        let has_no_answer = !pinged_backends.is_empty() && pings.clone().all(|(_, health)| !health.healthy);
        if self.had_no_answer && !has_no_answer {
            // This node's own outage does not count as another's silence.
            for trouble in self.troubles.values_mut() {
                trouble.since = now;
            }
        }
        self.had_no_answer = has_no_answer;

        let round = Round {
            proxies: Proxies::of(&results, &self.passed, self.has_cni_program),
            was_absent: std::mem::take(&mut self.has_booted) || has_no_answer,
            is_cut_off: has_no_answer && pinged_backends.len() > 1,
            working_tunnels,
            troubles: std::mem::take(&mut self.troubles),
            awaited: std::mem::take(&mut self.awaited),
            checks,
            paths,
            results,
            own_addresses,
            now,
        };
        let mut findings = Findings { proxies: round.proxies.own, ..Findings::default() };
        for part in &plan.balancers.parts {
            self.assess_balancer(part, &round, &mut findings);
        }
        findings
    }

    /// Adds the checks that pass now, and forgets those that the plan no longer has.
    fn note_passed_checks(&mut self, checks: &Checks, results: &Results) {
        self.reached_before.retain(|id| checks.contains_key(id) && !self.passed.contains(id));
        self.passed.retain(|id| checks.contains_key(id));
        let passing = results.iter().filter(|(_, health)| health.healthy);
        self.passed.extend(passing.map(|(id, _)| id.clone()));
    }

    /// Returns the names of the checks that some other node has passed.
    fn working_tunnels(&self, own_addresses: &[IpAddr]) -> BTreeSet<String> {
        let ever_passed = self.passed.iter().chain(&self.reached_before);
        let of_others = ever_passed.filter(|id| !own_addresses.contains(&id.backend));
        of_others.map(|id| id.policy.clone()).collect()
    }

    /// Forgets that kube-proxy has ever answered, once its port has been closed for [`PROXY_REMOVAL_TIME`].
    fn forget_removed_proxy(&mut self, results: &Results, now: Instant) {
        let healthz = healthz_id();
        let is_port_closed =
            results.get(&healthz).is_some_and(|health| !health.healthy && health.cannot_connect());
        if !is_port_closed || !self.passed.contains(&healthz) {
            self.proxy_closed_at = None;
            return;
        }
        let closed_at = *self.proxy_closed_at.get_or_insert(now);
        if now >= closed_at + PROXY_REMOVAL_TIME {
            self.passed.remove(&healthz);
        }
    }
}

/// Whether the port has answered with a failure. An unreachable port does not prove that there are no pods, because a firewall may
/// block it.
fn has_refused(health: &Health) -> bool {
    !health.healthy && !health.cannot_connect()
}

/// Whether the node's own Service proxy can take new connections.
pub(crate) fn may_hand_off(part: &BalancerPart, proxy: &Proxy) -> bool {
    match proxy {
        Proxy::Open => true,
        Proxy::Unknown | Proxy::Absent(_) => has_cluster_policy(part),
        Proxy::Closed(_) => false,
    }
}
