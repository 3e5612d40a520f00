//! Determines the state of one backend of one load balancer, and whether this node avoids it.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use sluice_abi::proxy::KUBE_PROXY;
use sluice_plan::{BalancerPart, Probe};

use super::troubles::{Trouble, next_trouble};
use super::{Assessor, BackendId, BackendState, Proxy, Round, has_refused};
use crate::checks::kube_proxy::pod_check_id;
use crate::checks::routes::{check_id, sends_pings};
use crate::checks::{CheckId, Health, Route};

/// If other backends answer pings, one that is in use counts as silent after this time without its first answer.
const FIRST_PONG_WAIT: Duration = Duration::from_secs(1);

/// The backends of one load balancer in the plan.
pub struct Planned<'a> {
    part: &'a BalancerPart,
    pub backends: BTreeSet<IpAddr>,
    /// Sorted.
    pub with_slots: Vec<IpAddr>,
    draining: BTreeSet<IpAddr>,
}

impl Planned<'_> {
    pub fn of(part: &BalancerPart) -> Planned<'_> {
        let with_slots = part.targets.iter().filter(|target| target.healthy).map(|target| target.backend);
        Planned {
            part,
            backends: part.targets.iter().map(|target| target.backend).collect(),
            with_slots: BTreeSet::from_iter(with_slots).into_iter().collect(),
            draining: part.settings.drains.iter().flat_map(|drain| &drain.previous).copied().collect(),
        }
    }

    pub fn has_slots(&self, backend: IpAddr) -> bool {
        self.with_slots.binary_search(&backend).is_ok()
    }

    pub fn uses(&self, backend: IpAddr) -> bool {
        self.has_slots(backend) || self.draining.contains(&backend)
    }

    /// Whether all other static backends in use fail this node's checks. They get no pings, so only this reveals a partition.
    fn fails_elsewhere(&self, round: &Round) -> bool {
        if self.part.settings.is_service {
            return false;
        }
        let fails = |other: &IpAddr| {
            round.results.get(&check_id(self.part, *other)).is_some_and(|health| !health.healthy)
        };
        let mut others =
            self.with_slots.iter().filter(|backend| !round.own_addresses.contains(backend)).peekable();
        others.peek().is_some() && others.all(fails)
    }

    fn sends_pings(&self) -> bool {
        sends_pings(self.part)
    }
}

/// The results of one backend's checks.
pub struct Observed {
    pub check: CheckId,
    pub state: BackendState,
    pub will_be_checked: bool,
    /// The backend is in use, and has never answered this node's pings or has yet to finish its first check.
    pub owes_answer: bool,
    /// The backend fails its pings.
    pub is_silent: bool,
    /// The backend passes its check.
    pub answers: bool,
    pub is_own: bool,
    has_connections: bool,
}

impl Assessor {
    /// Returns `None` if this node does not check the backend. `proxy` is the state of this node's Service proxy.
    pub(super) fn observe(
        &mut self,
        planned: &Planned,
        address: IpAddr,
        proxy: &Proxy,
        round: &Round,
    ) -> Option<Observed> {
        let part = planned.part;
        if !part.balances {
            return None;
        }
        let is_own = round.own_addresses.contains(&address);
        let check = check_id(part, address);
        let route = &round.checks.get(&check)?.route;
        let will_be_checked = *route != Route::Unknown || !round.paths.contains_key(&address);
        let has_passed = self.passed.contains(&check);
        let is_awaited = will_be_checked && planned.uses(address) && !is_own && !has_passed;
        let owes_pong = is_awaited && planned.sends_pings();
        // The backend failed before this agent started, and other nodes have sent it connections.
        let failed_before_start = owes_pong && round.working_tunnels.contains(&check.policy);
        let state = match round.results.get(&check) {
            None if failed_before_start && self.continue_wait(&check, FIRST_PONG_WAIT, round) => {
                BackendState::Dead
            }
            None => BackendState::Unknown,
            Some(health) if !health.healthy => BackendState::Dead,
            Some(_) if is_own && matches!(proxy, Proxy::Closed(_)) => BackendState::Closed,
            Some(_) if is_own => BackendState::Open,
            Some(health) => Self::remote_state(part, health, round),
        };
        let is_silent = state == BackendState::Dead && part.settings.probe == Probe::Tunnel;
        let has_connections = !part.settings.is_service || has_passed || failed_before_start;
        let answers = round.results.get(&check).is_some_and(|health| health.healthy);
        let owes_first_check = is_awaited && !part.settings.is_service && state == BackendState::Unknown;
        Some(Observed {
            answers,
            check,
            state,
            will_be_checked,
            owes_answer: owes_pong || owes_first_check,
            is_silent,
            is_own,
            has_connections,
        })
    }

    /// Starts or continues a wait for the check, and returns true once it has lasted `wait`. A round without this call ends the wait.
    pub(super) fn continue_wait(&mut self, id: &CheckId, wait: Duration, round: &Round) -> bool {
        let since = round.awaited.get(id).copied().unwrap_or(round.now);
        self.awaited.insert(id.clone(), since);
        round.now >= since + wait
    }

    /// Returns the state of another node that passes its check.
    fn remote_state(part: &BalancerPart, health: &Health, round: &Round) -> BackendState {
        let id = pod_check_id(part, health.address);
        // A port that is closed does not count, because kube-proxy's rules stay while it restarts. The pong shows a longer absence.
        if round.results.get(&id).is_some_and(|pods| has_refused(pods)) {
            return BackendState::Closed;
        }
        // The flags of a node without a running agent may be outdated, whereas the Service's port proves that its proxy works.
        let proven_flags = if round.has_pod(part, health.address) == Some(true) { KUBE_PROXY } else { 0 };
        health.proxies.map_or(BackendState::Open, |flags| round.proxies.state(flags | proven_flags))
    }

    /// Stores and returns the backend's failure state.
    pub(super) fn update_trouble(
        &mut self,
        planned: &Planned,
        backend: &Observed,
        round: &Round,
    ) -> Option<Trouble> {
        let address = backend.check.backend;
        let now = round.now;
        let key = BackendId { uid: planned.part.policy.uid.clone(), address };
        // The other nodes may have routed around this one. Only pongs would show that.
        let is_returning = backend.is_own
            && planned.has_slots(address)
            && (round.was_absent || planned.fails_elsewhere(round))
            && !planned.part.service.without_tunnel
            && !planned.sends_pings();
        let before = match round.troubles.get(&key) {
            None if is_returning => Some(Trouble::recovered(now)),
            before => before.copied(),
        };
        if planned.part.maintenance.departed.contains(&address) {
            // The node has shut down, so its Service proxy starts afresh.
            self.outages.forget(&backend.check);
        } else if planned.part.settings.is_service && planned.sends_pings() && backend.has_connections {
            let is_cut_off =
                if backend.is_own { round.is_cut_off } else { backend.is_silent && !round.was_absent };
            self.outages.note(&backend.check, is_cut_off, now);
        }
        let is_catching_up =
            backend.state == BackendState::Open && self.has_fresher_peer(planned, backend, round);
        let state = if is_catching_up { BackendState::Closed } else { backend.state };
        let trouble = next_trouble(before, state, backend.has_connections, now)?;
        if planned.sends_pings() && trouble.has_expired(now) {
            return None;
        }
        self.troubles.insert(key, trouble);
        Some(trouble)
    }

    /// Whether the backend's Service proxy may be outdated, and a usable backend is current or has returned earlier.
    ///
    /// New connections thus never leave a backend for one that has had less time to catch up.
    fn has_fresher_peer(&self, planned: &Planned, backend: &Observed, round: &Round) -> bool {
        let part = planned.part;
        let Some(returned_at) = self.outages.catching_up_since(&backend.check, round.now) else {
            return false;
        };
        let is_fresher = |&other: &IpAddr| {
            let catching_up_since = self.outages.catching_up_since(&check_id(part, other), round.now);
            !round.avoids(&part.policy.uid, other)
                && catching_up_since.is_none_or(|since| since < returned_at)
        };
        part.settings.is_service && planned.with_slots.iter().any(is_fresher)
    }
}
