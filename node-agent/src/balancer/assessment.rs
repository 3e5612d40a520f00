//! Turns the results of this node's checks into the state of each load balancer's backends. No I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::{Duration, Instant};

use sluice_datapath::{Detour, Detours};
use sluice_health::{CheckId, Checks, Health, Route};
use sluice_plan::{BalancerPart, NodePlan, Probe};

use super::health_checks::kube_proxy::{THIS_NODE, healthz_id, pod_check_id};
use super::health_checks::routes::check_id;
use super::joining::{Contacts, Membership};
use super::next_hops::Paths;

/// A node leaves a backend that fails an application's check to the operator for this long, because the operator moves its slots on
/// all nodes alike. It does not wait for a silent backend, or without an operator.
const GRACE: Duration = Duration::from_secs(5);
/// A silent backend keeps its connections for this long. After a partition of 30 s, TCP retransmits within about as long again.
const SILENCE_LIMIT: Duration = Duration::from_secs(45);
/// After a detour, the standby keeps its connections for this long.
const RETURN_TIME: Duration = Duration::from_hours(1);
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
    /// The backend that is this node.
    pub own_backend: Option<IpAddr>,
    /// The backends of a Service whose detour is over. The operator lets their standbys drain.
    pub recovered: Vec<IpAddr>,
    /// The backends of a Service that have stopped answering pings, and still keep their connections.
    pub silent: Vec<IpAddr>,
    /// Some backend may not accept this node's tunnel packets yet.
    pub is_joining: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BackendState {
    /// The first check is running.
    Unknown,
    Open,
    /// The node is up, but its kube-proxy takes no new connections.
    Closed,
    Dead,
}

/// The state of this node's kube-proxy for one Service.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Proxy {
    #[default]
    Unknown,
    Open,
    /// It takes no new connections, for this reason.
    Closed(String),
    /// It has never answered or has been removed, so the cluster may use a replacement.
    Absent(String),
}

/// The conclusions from one set of results.
#[derive(Default)]
pub struct Findings {
    pub assessment: Assessment,
    /// One result for each backend of each load balancer, for the operator.
    pub votes: Vec<Health>,
    /// By uid.
    pub detours: BTreeMap<String, Detours>,
}

#[derive(Default)]
pub struct Assessor {
    /// The agent has no connection to the operator.
    pub lacks_operator: bool,
    membership: Membership,
    /// The checks that have ever passed.
    passed: BTreeSet<CheckId>,
    /// Since when the port of a kube-proxy that has answered is closed.
    proxy_closed_at: Option<Instant>,
    /// By uid and backend.
    troubles: BTreeMap<(String, IpAddr), Trouble>,
}

/// A backend that fails or has recently failed.
#[derive(Clone, Copy)]
struct Trouble {
    /// The start of the failure during the grace period, and then the start or the end of the detour.
    since: Instant,
    /// `None` during the grace period.
    detour: Option<Detour>,
}

impl Trouble {
    fn may_return(&self, now: Instant) -> bool {
        self.detour.is_some_and(|detour| detour.has_connections) && now < self.since + SILENCE_LIMIT
    }
}

type Results<'a> = BTreeMap<CheckId, &'a Health>;

impl Assessor {
    /// Continues the detours of an earlier process.
    pub fn resuming(detours: &BTreeMap<String, Detours>, now: Instant) -> Assessor {
        let mut assessor = Assessor::default();
        for (uid, of_balancer) in detours {
            let trouble = |(backend, detour): (&IpAddr, &Detour)| {
                ((uid.clone(), *backend), Trouble { since: now, detour: Some(*detour) })
            };
            assessor.troubles.extend(of_balancer.backends.iter().map(trouble));
        }
        assessor
    }

    /// Whether the findings can change without a new result.
    pub fn has_timers(&self) -> bool {
        !self.troubles.is_empty() || self.proxy_closed_at.is_some() || self.membership.is_joining()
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
        let id = |health: &Health| CheckId { policy: health.policy.clone(), backend: health.address };
        let results: Results = found
            .iter()
            .map(|health| (id(health), health))
            .filter(|(id, _)| checks.contains_key(id))
            .collect();
        self.passed.retain(|id| checks.contains_key(id));
        self.passed.extend(results.iter().filter(|(_, health)| health.healthy).map(|(id, _)| id.clone()));
        self.forget_removed_proxy(
            results.get(&healthz_id()).is_some_and(|health| !health.healthy && health.cannot_connect()),
            now,
        );
        self.membership = self.membership.next(self.contacts(plan, own), now);
        let (mut findings, mut troubles) = (Findings::default(), BTreeMap::new());
        let has_kube_proxy = self.passed.contains(&healthz_id());
        for part in &plan.balancers.parts {
            let uid = &part.policy.uid;
            let mut state = BalancerState {
                proxy: self.proxy(part, &results),
                has_kube_proxy,
                is_joining: self.membership.is_joining() && part.settings.probe == Probe::Tunnel,
                ..BalancerState::default()
            };
            let mut detours =
                Detours { may_hand_off: may_hand_off(part, &state.proxy), ..Detours::default() };
            for (backend, has_slots) in backends(part) {
                state.own_backend = state.own_backend.or(own.contains(&backend).then_some(backend));
                let id = check_id(part, backend);
                let Some(check) = checks.get(&id).filter(|_| part.balances) else { continue };
                let result = results.get(&id);
                let is_closed = if own.contains(&backend) {
                    matches!(state.proxy, Proxy::Closed(_))
                } else {
                    // A port that used to answer is not behind a firewall. Its node may have booted without kube-proxy.
                    let id = pod_check_id(part, backend);
                    results.get(&id).is_some_and(|health| {
                        has_refused(health) || (!health.healthy && self.passed.contains(&id))
                    })
                };
                let current = match result {
                    None => BackendState::Unknown,
                    Some(health) if !health.healthy => BackendState::Dead,
                    Some(_) if is_closed => BackendState::Closed,
                    Some(_) => BackendState::Open,
                };
                let will_be_checked = check.route != Route::Unknown || !paths.contains_key(&backend);
                state.backends.extend(will_be_checked.then_some((backend, current)));
                let has_connections = !part.settings.is_service || self.passed.contains(&id);
                let is_silent = current == BackendState::Dead && part.settings.probe == Probe::Tunnel;
                let key = (uid.clone(), backend);
                let grace =
                    if is_silent || !has_connections || self.lacks_operator { Duration::ZERO } else { GRACE };
                let trouble = follow(self.troubles.get(&key).copied(), current, has_connections, grace, now);
                let may_return = is_silent && trouble.is_some_and(|trouble| trouble.may_return(now));
                state.silent.extend(may_return.then_some(backend));
                // A vote against the backend ends its connections.
                findings.votes.extend(result.map(|health| Health {
                    policy: uid.clone(),
                    healthy: health.healthy || may_return,
                    ..Health::clone(health)
                }));
                // Once the operator has taken the backend's slots, only draining slots can still lead to it.
                let matters = |trouble: &Trouble| {
                    has_slots || is_silent || trouble.detour.is_some_and(|one| !one.has_connections)
                };
                if let Some(trouble) = trouble.filter(matters) {
                    detours.backends.extend(trouble.detour.map(|detour| (backend, detour)));
                    detours.silent.extend(is_silent.then_some(backend));
                    troubles.insert(key, trouble);
                }
            }
            let recovered = detours.backends.iter().filter(|(_, one)| one.is_over && one.has_connections);
            state
                .recovered
                .extend(recovered.filter(|_| part.settings.is_service).map(|(backend, _)| backend));
            findings.detours.extend((!detours.backends.is_empty()).then(|| (uid.clone(), detours)));
            findings.assessment.insert(uid.clone(), state);
        }
        self.troubles = troubles;
        findings
    }

    fn contacts(&self, plan: &NodePlan, own: &[IpAddr]) -> Option<Contacts> {
        let is_pinged = |part: &&BalancerPart| part.balances && part.settings.probe == Probe::Tunnel;
        let mut contacts = None::<Contacts>;
        for part in plan.balancers.parts.iter().filter(is_pinged) {
            let contacts = contacts.get_or_insert_default();
            let draining: BTreeSet<&IpAddr> =
                part.settings.drains.iter().flat_map(|drain| &drain.previous).collect();
            for (backend, has_slots) in backends(part) {
                if own.contains(&backend) {
                    contacts.has_slots |= has_slots;
                } else if self.passed.contains(&check_id(part, backend)) {
                    contacts.answered += usize::from(!part.service.without_tunnel);
                } else {
                    contacts.unanswered += usize::from(has_slots || draining.contains(&backend));
                }
            }
        }
        contacts
    }

    fn forget_removed_proxy(&mut self, is_closed: bool, now: Instant) {
        let is_missed = is_closed && self.passed.contains(&healthz_id());
        self.proxy_closed_at = is_missed.then(|| self.proxy_closed_at.unwrap_or(now));
        if self.proxy_closed_at.is_some_and(|since| now >= since + PROXY_REMOVAL_TIME) {
            self.passed.remove(&healthz_id());
        }
    }

    fn proxy(&self, part: &BalancerPart, results: &Results) -> Proxy {
        if !part.settings.is_service {
            return Proxy::Unknown;
        }
        match (results.get(&pod_check_id(part, THIS_NODE)), results.get(&healthz_id())) {
            (Some(pods), _) if pods.healthy => Proxy::Open,
            (Some(pods), _) if has_refused(pods) => {
                Proxy::Closed(format!("kube-proxy has no ready pod here: {}", pods.detail))
            }
            (_, Some(healthz)) if !healthz.healthy => {
                let reason = format!("kube-proxy is not healthy: {}", healthz.detail);
                let is_absent = healthz.cannot_connect() && !self.passed.contains(&healthz_id());
                if is_absent { Proxy::Absent(reason) } else { Proxy::Closed(reason) }
            }
            (_, Some(_)) if part.service.health_port == 0 => Proxy::Open,
            _ => Proxy::Unknown,
        }
    }
}

/// A port that cannot be reached says nothing about pods, because a firewall may be in the way.
fn has_refused(health: &Health) -> bool {
    !health.healthy && !health.cannot_connect()
}

fn may_hand_off(part: &BalancerPart, proxy: &Proxy) -> bool {
    match proxy {
        Proxy::Open => true,
        Proxy::Unknown | Proxy::Absent(_) => part.settings.is_service && part.service.health_port == 0,
        Proxy::Closed(_) => false,
    }
}

/// Returns each backend, and whether the plan gives it slots.
fn backends(part: &BalancerPart) -> BTreeMap<IpAddr, bool> {
    let mut backends = BTreeMap::new();
    part.targets.iter().for_each(|target| *backends.entry(target.backend).or_default() |= target.healthy);
    backends
}

/// Returns a backend's next trouble.
fn follow(
    before: Option<Trouble>,
    state: BackendState,
    has_connections: bool,
    grace: Duration,
    now: Instant,
) -> Option<Trouble> {
    let detour = before.and_then(|trouble| trouble.detour);
    let since = before.map_or(now, |trouble| trouble.since);
    match (state, detour) {
        (BackendState::Unknown, _) => before,
        (BackendState::Open, None) => None,
        (BackendState::Open, Some(detour)) if detour.is_over => before.filter(|_| now < since + RETURN_TIME),
        (BackendState::Open, Some(detour)) => {
            Some(Trouble { since: now, detour: Some(Detour { is_over: true, ..detour }) })
        }
        (_, Some(detour)) if !detour.is_over => before,
        (_, detour) => {
            let is_due = detour.is_some() || now >= since + grace;
            let since = if is_due { now } else { since };
            Some(Trouble { since, detour: is_due.then_some(Detour { is_over: false, has_connections }) })
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::balancer::health_checks::{kube_proxy, routes};
    use crate::balancer::next_hops::Path;
    use crate::balancer::node_view::fixtures::{BACKEND, ip, view};

    fn service_plan(health_port: u16) -> std::sync::Arc<NodePlan> {
        let check =
            sluice_plan::HealthCheck { port: 0, interval_ms: 2000, timeout_ms: 1000, rise: 2, fall: 3 };
        let view = view(|part| {
            (part.settings.is_service, part.settings.probe) = (true, Probe::Tunnel);
            (part.service.health_port, part.check) = (health_port, Some(check));
        });
        view.plan
    }

    /// Returns the detour after each state, which comes four seconds after the last: `-` for none, `D` for one and `o` for its end.
    fn detours(states: &str, has_connections: bool) -> String {
        let (mut trouble, start) = (None, Instant::now());
        let step = |(number, state): (u32, char)| {
            let state = if state == '+' { BackendState::Open } else { BackendState::Dead };
            let grace = if has_connections { GRACE } else { Duration::ZERO };
            trouble = follow(trouble, state, has_connections, grace, start + Duration::from_secs(4) * number);
            trouble
                .and_then(|trouble| trouble.detour)
                .map_or('-', |detour| if detour.is_over { 'o' } else { 'D' })
        };
        (0..).zip(states.chars()).map(step).collect()
    }

    #[test]
    fn kube_proxy_counts_as_removed_only_after_its_port_has_stayed_closed() {
        let (mut assessor, start) =
            (Assessor { passed: [healthz_id()].into(), ..Assessor::default() }, Instant::now());
        for (second, is_closed, is_known) in
            [(0, true, true), (20, false, true), (25, true, true), (54, true, true), (55, true, false)]
        {
            assessor.forget_removed_proxy(is_closed, start + Duration::from_secs(second));
            assert_eq!(assessor.passed.contains(&healthz_id()), is_known, "{second}");
        }
    }

    #[test]
    fn a_silent_backend_is_avoided_at_once_and_voted_out_late() {
        let plan = service_plan(0);
        let (mut assessor, start, paths) = (Assessor::default(), Instant::now(), Paths::default());
        let checks = routes::checks(&plan, &paths, &BTreeSet::new());
        for (second, healthy, is_avoided, vote) in [
            (0, true, false, true),
            (1, false, true, true),
            (45, false, true, true),
            (46, false, true, false),
        ] {
            let found =
                [Health { policy: "IPIP".to_owned(), address: ip(BACKEND), healthy, detail: String::new() }];
            let findings =
                assessor.assess(&plan, &checks, &paths, &found, &[], start + Duration::from_secs(second));
            assert_eq!(
                (!findings.detours.is_empty(), findings.votes[0].healthy),
                (is_avoided, vote),
                "{second}"
            );
        }
    }

    #[test]
    fn a_backend_whose_health_port_has_closed_gets_no_new_connections() {
        let plan = service_plan(30_000);
        let paths =
            BTreeMap::from([(ip(BACKEND), Path::Resolved { hop: Default::default(), other_source: None })]);
        let (part, mut checks) =
            (&plan.balancers.parts[0], routes::checks(&plan, &Paths::default(), &BTreeSet::new()));
        checks.extend(kube_proxy::checks(&plan, &paths, &[]));
        let mut assessor = Assessor { lacks_operator: true, ..Assessor::default() };
        for (answers, is_avoided) in [(false, false), (true, false), (false, true)] {
            let health = |id: CheckId, healthy| Health {
                policy: id.policy,
                address: id.backend,
                healthy,
                detail: "connect to it: refused".to_owned(),
            };
            let found =
                [health(check_id(part, ip(BACKEND)), true), health(pod_check_id(part, ip(BACKEND)), answers)];
            let findings = assessor.assess(&plan, &checks, &Paths::default(), &found, &[], Instant::now());
            assert_eq!(!findings.detours.is_empty(), is_avoided);
        }
    }

    #[test]
    fn the_operator_gets_the_first_chance_to_move_a_working_backends_slots() {
        assert_eq!(detours("+xx+xxx++x", true), "------DooD");
        assert_eq!(detours("xx+", false), "DDo");
    }
}
