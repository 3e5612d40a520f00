//! Decides whether this node leaves the traffic to the other nodes.
//!
//! A node with an outdated plan sends open connections to the wrong backends, and a backend drops the tunnel packets of a node that its own
//! plan lacks. After a start or a partition, a node therefore holds back until it has the operator's plan and every backend in use has
//! answered it. It does not if the network passes no tunnel, because connections then cannot move between nodes.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use sluice_plan::{BalancerPart, Epoch, NodePlan, TargetRef};

use crate::assessment::{Assessment, BackendState, BalancerState};
use crate::view::View;

/// A node waits this long for a plan on a new connection. The operator sends nothing if the stored plan is current.
const UPDATE_WAIT: Duration = Duration::from_secs(5);
/// A node waits this long for the operator and for the backends' first answers. An agent reconnects in half of this time.
const PATIENCE: Duration = Duration::from_mins(1);
/// The owners of a VIP have settled their claims this long after a partition. A node that still owns it then has its clients'
/// connections, so it must not give way to a node that returns later or has an older plan.
const SETTLING_TIME: Duration = Duration::from_secs(5);

pub struct Standing {
    /// The connection to the operator has been through an outage. TCP may be in a long backoff, so its silence proves nothing.
    is_backed_off: bool,
    /// The start of the wait for a current plan.
    waiting_since: Instant,
    /// The node's epoch at that time.
    stored_epoch: Epoch,
    /// The node has no connections to lose. `None` until it has a load balancer for which it could hold back.
    is_new: Option<bool>,
    tunnels_have_worked: bool,
    connected_at: Option<Instant>,
    /// The time since which no other backend has answered.
    isolated_at: Option<Instant>,
    epoch_before_isolation: Epoch,
    has_current_plan: bool,
    /// The node has finished holding back.
    has_joined: bool,
    /// Several backends have stopped answering, and no other one answered. The fault was then most likely this node's.
    was_cut_off: bool,
    /// The node knows whether to hold back.
    has_decided: bool,
    /// Whether a BGP session is established. `None` until the first one is.
    has_router: Option<bool>,
    /// The last BGP session has ended or returned since the previous decision.
    has_router_changed: bool,
    /// A node without another backend to ping has noticed an outage by its BGP sessions.
    had_router_outage: bool,
}

/// The states of the load balancers that matter for holding back. A load balancer has `None` until it is assessed.
struct States<'a>(Vec<Option<&'a BalancerState>>);

impl States<'_> {
    fn assessed(&self) -> impl Iterator<Item = &BalancerState> {
        self.0.iter().flatten().copied()
    }

    fn backends_in(&self, wanted: BackendState) -> impl Iterator<Item = IpAddr> {
        let backends = self.assessed().flat_map(|state| &state.backends);
        backends.filter(move |(_, state)| **state == wanted).map(|(backend, _)| *backend)
    }

    fn has_backend_in(&self, wanted: BackendState) -> bool {
        self.backends_in(wanted).next().is_some()
    }

    fn is_checking(&self) -> bool {
        self.0.contains(&None) || self.has_backend_in(BackendState::Unknown)
    }

    fn has_other_backend(&self) -> bool {
        self.assessed().any(|state| state.backends.keys().any(|backend| Some(*backend) != state.own_backend))
    }

    /// Whether this node has or had a detour around another backend.
    fn has_detour(&self) -> bool {
        self.assessed().any(|state| {
            state.silent.iter().chain(&state.bypassed).any(|backend| Some(*backend) != state.own_backend)
        })
    }

    /// Whether this node has a pod that its plan lacks.
    fn has_new_pod(&self) -> bool {
        self.assessed().any(|state| state.has_pod == Some(true) && !state.is_admitted)
    }
}

impl Standing {
    /// `stored` has the plan from before the agent's start.
    pub fn new(stored: &View, now: Instant) -> Standing {
        Standing {
            is_backed_off: false,
            waiting_since: now,
            stored_epoch: stored.epoch,
            is_new: if relevant_parts(&stored.plan).next().is_some() { Some(false) } else { None },
            tunnels_have_worked: false,
            connected_at: None,
            isolated_at: None,
            epoch_before_isolation: stored.epoch,
            has_current_plan: false,
            has_joined: false,
            was_cut_off: false,
            has_decided: false,
            has_router: None,
            has_router_changed: false,
            had_router_outage: false,
        }
    }

    pub fn has_current_plan(&self) -> bool {
        self.has_current_plan
    }

    /// Whether other nodes have probably taken this node's VIPs over, and should keep them.
    pub fn was_cut_off(&self) -> bool {
        self.was_cut_off
    }

    pub fn set_router(&mut self, is_established: bool) {
        // Before the first session, the lack of one is no outage.
        if self.has_router.is_none() && !is_established {
            return;
        }
        self.has_router_changed |= self.has_router == Some(!is_established);
        self.has_router = Some(is_established);
    }

    /// Starts to wait for a current plan again.
    fn note_outage(&mut self, view: &View, now: Instant) {
        self.waiting_since = now;
        self.stored_epoch = view.epoch;
        self.connected_at = None;
        self.has_current_plan = false;
        self.has_joined = false;
        self.is_backed_off = true;
    }

    /// Updates the node's standing.
    /// Returns the VIPs that other nodes should attract, or `None` until the node knows whether the tunnel works.
    pub fn held_back(
        &mut self,
        view: &View,
        assessment: &Assessment,
        is_connected: bool,
        now: Instant,
    ) -> Option<BTreeSet<IpAddr>> {
        let states =
            States(relevant_parts(&view.plan).map(|part| assessment.get(&part.policy.uid)).collect());
        let lacks_answers = states.assessed().any(|state| state.lacks_answers);
        if self.is_new.is_none() && states.assessed().next().is_some() {
            // Only the first nodes of a new Service are admitted before they have confirmed it.
            let is_admitted = states.assessed().any(|state| state.is_admitted);
            self.is_new = Some(lacks_answers && !is_admitted);
            self.waiting_since = now;
        }
        self.watch_isolation(view, &states, has_working_tunnel(&view.plan, assessment), now);
        self.watch_router(view, &states, now);
        self.watch_plan(view, is_connected, now);

        let may_hold_back = self.tunnels_have_worked || self.had_router_outage;
        let awaits_answers = lacks_answers && self.is_patient(now);
        if may_hold_back && self.has_current_plan && !awaits_answers {
            self.has_joined = true;
        }
        // A node that is cut off learns of no new pod. If it has one, the others have failed.
        if self.has_joined || states.has_new_pod() || now >= self.waiting_since + SETTLING_TIME {
            self.was_cut_off = false;
        }

        let is_new_and_waiting = self.is_new == Some(true) && awaits_answers;
        let is_last_node = self.isolated_at.is_some_and(|since| now >= since + PATIENCE);
        let holds_back = !self.has_joined && !is_last_node && (may_hold_back || is_new_and_waiting);
        if self.has_current_plan || holds_back || !states.is_checking() {
            self.has_decided = true;
        }
        if !self.has_decided {
            return None;
        }
        Some(if holds_back { tunnelled_vips(&view.plan) } else { BTreeSet::new() })
    }

    /// Notes an outage while no other backend answers, provided that the tunnel has worked before.
    fn watch_isolation(&mut self, view: &View, states: &States, tunnels_work: bool, now: Instant) {
        // An agent that starts during an outage knows from its detours that the tunnel has worked.
        if tunnels_work || states.has_detour() {
            self.tunnels_have_worked = true;
        }
        if self.isolated_at.is_none() {
            self.epoch_before_isolation = view.epoch;
        }
        let is_isolated =
            self.tunnels_have_worked && !tunnels_work && states.has_backend_in(BackendState::Dead);
        if !is_isolated {
            self.isolated_at = None;
            return;
        }
        self.isolated_at.get_or_insert(now);

        let has_lost_several = BTreeSet::from_iter(states.backends_in(BackendState::Dead)).len() > 1;
        self.was_cut_off |= has_lost_several;
        // If only one backend is silent, a new plan shows that the fault is that backend's.
        if has_lost_several || view.epoch == self.epoch_before_isolation {
            self.note_outage(view, now);
        }
    }

    /// Notes an outage if the BGP sessions have changed.
    /// A node without another backend pings nobody, so only its BGP sessions show an outage.
    fn watch_router(&mut self, view: &View, states: &States, now: Instant) {
        let has_router_changed = std::mem::take(&mut self.has_router_changed);
        if has_router_changed && !states.has_other_backend() {
            self.had_router_outage = true;
            self.note_outage(view, now);
        }
    }

    /// The plan counts as current once a new one has arrived, a fresh connection has brought none, or the wait has lasted too long.
    fn watch_plan(&mut self, view: &View, is_connected: bool, now: Instant) {
        if !is_connected {
            self.is_backed_off = false;
        }
        if is_connected && !self.is_backed_off {
            self.connected_at.get_or_insert(now);
        } else {
            self.connected_at = None;
        }
        let has_waited = self.connected_at.is_some_and(|since| now >= since + UPDATE_WAIT);
        if view.epoch != self.stored_epoch || has_waited || !self.is_patient(now) {
            self.has_current_plan = true;
        }
    }

    fn is_patient(&self, now: Instant) -> bool {
        now < self.waiting_since + PATIENCE
    }
}

/// Yields the load balancers for which a node may hold back.
fn relevant_parts(plan: &NodePlan) -> impl Iterator<Item = &BalancerPart> {
    plan.balancers
        .parts
        .iter()
        .filter(|part| part.balances && (part.settings.is_service || is_searchable(part)))
}

/// Whether another backend answers through a tunnel.
///
/// All Services share the path to a node, so one working tunnel also counts for a Service whose only backend is this node.
pub fn has_working_tunnel(plan: &NodePlan, assessment: &Assessment) -> bool {
    let mut states =
        plan.balancers.parts.iter().filter(is_searchable).filter_map(|part| assessment.get(&part.policy.uid));
    states.any(|state| {
        let mut others = state.backends.iter().filter(|(backend, _)| Some(**backend) != state.own_backend);
        others.any(|(_, state)| matches!(state, BackendState::Open | BackendState::Closed))
    })
}

/// Whether every node can find the load balancer's connections.
pub fn is_searchable(part: &&BalancerPart) -> bool {
    let has_agent = |target: &TargetRef| part.settings.agents.binary_search(&target.backend).is_ok();
    if part.settings.is_service {
        !part.service.without_tunnel
    } else {
        part.check.is_some() && part.targets.iter().all(has_agent)
    }
}

/// Returns the VIPs whose connections survive a move to another node if the tunnel works.
fn tunnelled_vips(plan: &NodePlan) -> BTreeSet<IpAddr> {
    let (movable, fixed): (Vec<_>, Vec<_>) = plan.balancers.parts.iter().partition(is_searchable);
    let vips =
        |parts: Vec<&BalancerPart>| BTreeSet::from_iter(parts.into_iter().flat_map(BalancerPart::addresses));
    &vips(movable) - &vips(fixed)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::{ip, view};

    /// Each step has the second, the states of two backends, and the operator. A backend is `?` before its first result, `+` if it answers
    /// and `-` if not. The operator is `c` if it is connected, `u` once it has sent a plan, and `-` otherwise.
    ///
    /// Returns `?` while the node has not decided, `H` while it holds back, `C` if it was also cut off, and `.` otherwise.
    fn standings(is_new: bool, steps: &[(u64, &str, char)]) -> String {
        let (mut view, start) = (view(|part| part.settings.is_service = true), Instant::now());
        let mut standing = Standing::new(&if is_new { View::default() } else { view.clone() }, start);
        let mut answered = BTreeSet::new();
        let step = |&(second, backends, operator): &(u64, &str, char)| {
            view.epoch.index = (operator == 'u').into();
            let state = |sign| match sign {
                '+' => BackendState::Open,
                '-' => BackendState::Dead,
                _ => BackendState::Unknown,
            };
            let backends = ["192.0.2.7", "192.0.2.8"].map(ip).into_iter().zip(backends.chars().map(state));
            answered
                .extend(backends.clone().filter(|(_, state)| *state == BackendState::Open).map(|one| one.0));
            let (backends, lacks_answers) = (backends.collect(), answered.len() < 2);
            let assessment =
                [(String::new(), BalancerState { backends, lacks_answers, ..Default::default() })];
            let now = start + Duration::from_secs(second);
            let held = standing.held_back(&view, &assessment.into(), operator != '-', now);
            held.map_or('?', |vips| match (vips.is_empty(), standing.was_cut_off()) {
                (true, _) => '.',
                (false, false) => 'H',
                (false, true) => 'C',
            })
        };
        steps.iter().map(step).collect()
    }

    #[test]
    fn a_started_node_holds_back_until_its_plan_is_current() {
        for (operator, last) in [('c', (2, "++", 'u')), ('c', (6, "++", 'c')), ('-', (60, "++", '-'))] {
            assert_eq!(standings(false, &[(0, "??", '-'), (1, "++", operator), last]), "?H.");
        }
    }

    #[test]
    fn the_first_plan_on_a_new_connection_ends_the_wait() {
        assert_eq!(standings(false, &[(0, "++", '-'), (2, "++", 'c'), (3, "++", 'u')]), "HH.");
    }

    #[test]
    fn a_node_waits_for_every_backend_once() {
        let steps = [(0, "??", 'u'), (20, "+-", 'u'), (40, "+-", 'u'), (41, "++", 'u'), (42, "+-", 'u')];
        assert_eq!(standings(true, &steps), "HHH..");
        assert_eq!(standings(false, &steps), ".HH..");
    }

    #[test]
    fn the_last_node_stops_holding_back_after_a_minute_until_another_answers() {
        let steps = [(0, "++"), (60, "++"), (70, "--"), (129, "--"), (130, "--"), (140, "++")];
        assert_eq!(standings(false, &steps.map(|(second, backends)| (second, backends, '-'))), "H.CC.H");
    }

    #[test]
    fn a_backend_that_stays_off_holds_a_node_back_for_a_minute() {
        assert_eq!(standings(false, &[(1, "+-", '-'), (59, "+-", '-'), (60, "+-", '-')]), "HH.");
    }

    #[test]
    fn a_node_that_was_cut_off_waits_for_a_plan_or_a_new_connection() {
        let outage = [(0, "++", 'c'), (5, "++", 'c'), (100, "--", 'c'), (101, "++", 'c'), (110, "++", 'c')];
        for rest in [
            [(111, "++", 'c'), (112, "++", 'c'), (113, "++", 'u')],
            [(111, "++", '-'), (112, "++", 'c'), (117, "++", 'c')],
        ] {
            assert_eq!(standings(false, &[&outage[..], &rest].concat()), "H.CCHHH.");
        }
    }

    #[test]
    fn without_the_operator_a_node_stops_giving_way_soon_after_a_partition_and_still_holds_back() {
        let steps = [(0, "++"), (90, "--"), (120, "--"), (121, "++"), (124, "++"), (126, "++"), (181, "++")];
        assert_eq!(standings(false, &steps.map(|(second, backends)| (second, backends, '-'))), "HCCCCH.");
    }

    #[test]
    fn a_new_plan_shows_that_the_only_other_backend_was_cut_off() {
        let mut view = view(|part| part.settings.is_service = true);
        let start = Instant::now();
        let mut standing = Standing::new(&view, start);
        for (second, other, epoch, holds_back) in [
            (0, BackendState::Open, 1, false),
            (10, BackendState::Dead, 1, true),
            (11, BackendState::Dead, 2, false),
            (20, BackendState::Open, 2, false),
        ] {
            view.epoch.index = epoch;
            let state = BalancerState { backends: [(ip("192.0.2.8"), other)].into(), ..Default::default() };
            let assessment = Assessment::from([(String::new(), state)]);
            let held = standing.held_back(&view, &assessment, true, start + Duration::from_secs(second));
            assert_eq!(held.is_some_and(|vips| !vips.is_empty()), holds_back, "{second}");
        }
    }

    #[test]
    fn the_only_backend_holds_back_after_it_has_lost_its_router() {
        let mut view = view(|part| part.settings.is_service = true);
        let start = Instant::now();
        let mut standing = Standing::new(&view, start);
        let own = ip("192.0.2.7");
        let backends = [(own, BackendState::Open)].into();
        let state = BalancerState { backends, own_backend: Some(own), ..Default::default() };
        let assessment = Assessment::from([(String::new(), state)]);
        for (second, has_router, epoch, holds_back) in [
            (0, false, 0, false),
            (10, true, 0, false),
            (20, false, 0, true),
            (80, false, 0, false),
            (200, true, 0, true),
            (210, true, 0, true),
            (211, true, 1, false),
        ] {
            view.epoch.index = epoch;
            standing.set_router(has_router);
            let held = standing.held_back(&view, &assessment, true, start + Duration::from_secs(second));
            assert_eq!(held.is_some_and(|vips| !vips.is_empty()), holds_back, "{second}");
        }
    }

    #[test]
    fn without_tunnels_a_restart_moves_no_traffic_and_a_new_node_joins_late() {
        assert_eq!(standings(false, &[(0, "??", '-'), (5, "--", '-')]), "?.");
        assert_eq!(standings(true, &[(0, "??", 'u'), (40, "--", 'u'), (80, "--", 'u')]), "HH.");
    }
}
