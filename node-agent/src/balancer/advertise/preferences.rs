//! Ranks this node's BGP routes against those of the other nodes. No I/O.
//!
//! A node with an outdated plan sends open connections to the wrong backends. After a start or a partition, it therefore leaves the traffic to the
//! other nodes until it has the operator's plan.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use sluice_bgp::Preference;
use sluice_plan::{BalancerPart, Epoch, NodePlan};

use crate::balancer::NodeView;
use crate::balancer::assessment::{Assessment, BackendState};
use crate::balancer::bgp::{Routes, has_working_tunnel, tunnelled_vips};

/// The operator sends nothing if the stored plan is current, so the plan counts as current after this time on a connection.
const UPDATE_WAIT: Duration = Duration::from_secs(5);
/// Without an operator, the node takes its share again after this time. Otherwise the last node to restart would get all traffic.
const OPERATOR_WAIT: Duration = Duration::from_mins(1);
/// The first check of a tunnel has ended by then. The router keeps the previous agent's routes meanwhile.
const CHECK_WAIT: Duration = Duration::from_secs(6);

pub struct Preferences {
    /// The agent's start, or the end of the node's last partition, and the node's epoch at that time.
    started: Instant,
    stored_epoch: Epoch,
    tunnels_have_worked: bool,
    connected_at: Option<Instant>,
    has_caught_up: bool,
    has_offered: bool,
}

impl Preferences {
    pub fn new(stored_epoch: Epoch, started: Instant) -> Preferences {
        Preferences {
            started,
            stored_epoch,
            tunnels_have_worked: false,
            connected_at: None,
            has_caught_up: false,
            has_offered: false,
        }
    }

    pub fn follow(&mut self, epoch: Epoch, is_connected: bool, now: Instant) {
        self.connected_at = is_connected.then(|| self.connected_at.unwrap_or(now));
        self.has_caught_up |= epoch != self.stored_epoch
            || self.connected_at.is_some_and(|since| now >= since + UPDATE_WAIT)
            || now >= self.started + OPERATOR_WAIT;
    }

    /// Returns `None` until the node knows whether connections survive a move to another node.
    pub fn routes(
        &mut self,
        view: &NodeView,
        assessment: &Assessment,
        serving: &BTreeSet<IpAddr>,
        last_resort: &BTreeSet<IpAddr>,
        now: Instant,
    ) -> Option<Routes> {
        let tunnels_work = has_working_tunnel(&view.plan, assessment);
        self.tunnels_have_worked |= tunnels_work;
        let is_cut_off = self.tunnels_have_worked
            && !tunnels_work
            && assessment
                .values()
                .flat_map(|state| state.backends.values())
                .any(|state| *state == BackendState::Dead);
        if is_cut_off {
            (self.started, self.stored_epoch, self.connected_at, self.has_caught_up) =
                (now, view.epoch, None, false);
        }
        let holds_back = self.tunnels_have_worked && !self.has_caught_up;
        let mut joining = if holds_back { tunnelled_vips(&view.plan) } else { BTreeSet::new() };
        self.has_offered |= self.has_caught_up
            || holds_back
            || !is_checking(&view.plan, assessment)
            || now >= self.started + CHECK_WAIT;
        let is_new =
            |part: &&BalancerPart| assessment.get(&part.policy.uid).is_some_and(|state| state.is_joining);
        joining.extend(view.plan.balancers.parts.iter().filter(is_new).flat_map(BalancerPart::addresses));
        let preference = |vip| match (joining.contains(vip), last_resort.contains(vip)) {
            (true, _) => Preference::Joining,
            (false, true) => Preference::LastResort,
            (false, false) => Preference::Normal,
        };
        self.has_offered.then(|| serving.iter().map(|vip| (*vip, preference(vip))).collect())
    }
}

fn is_checking(plan: &NodePlan, assessment: &Assessment) -> bool {
    plan.balancers.parts.iter().filter(|part| part.settings.is_service && part.balances).any(|part| {
        let state = assessment.get(&part.policy.uid);
        state.is_none_or(|state| state.backends.values().any(|backend| *backend == BackendState::Unknown))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::balancer::assessment::BalancerState;
    use crate::balancer::node_view::fixtures::{BACKEND, VIP, ip, view};

    /// Each step has the second, the tunnel's state, and whether the operator is connected and has sent a plan.
    fn preferences(steps: &[(u64, BackendState, bool, bool)]) -> Vec<Option<Preference>> {
        let (mut view, start) = (view(|part| part.settings.is_service = true), Instant::now());
        let mut preferences = Preferences::new(view.epoch, start);
        let step = |&(second, tunnel, is_connected, is_updated): &(u64, BackendState, bool, bool)| {
            let now = start + Duration::from_secs(second);
            view.epoch.index = is_updated.into();
            preferences.follow(view.epoch, is_connected, now);
            let state =
                BalancerState { backends: [(ip(BACKEND), tunnel)].into(), ..BalancerState::default() };
            let assessment = [(String::new(), state)].into();
            let routes = preferences.routes(&view, &assessment, &[ip(VIP)].into(), &BTreeSet::new(), now);
            routes.map(|routes| routes[&ip(VIP)])
        };
        steps.iter().map(step).collect()
    }

    #[test]
    fn a_started_node_leaves_the_traffic_to_others_until_its_plan_is_current() {
        use BackendState::{Open, Unknown};
        let expected = [None, Some(Preference::Joining), Some(Preference::Normal)];
        for (is_connected, last) in
            [(true, (2, Open, true, true)), (true, (6, Open, true, false)), (false, (60, Open, false, false))]
        {
            assert_eq!(
                preferences(&[(0, Unknown, false, false), (1, Open, is_connected, false), last]),
                expected
            );
        }
    }

    #[test]
    fn a_node_that_was_cut_off_waits_again() {
        use BackendState::{Dead, Open};
        use Preference::{Joining, Normal};
        let steps = [(0, Open), (90, Dead), (100, Dead), (101, Open), (106, Open)];
        let found = preferences(&steps.map(|(second, tunnel)| (second, tunnel, true, true)));
        assert_eq!(found, [Normal, Joining, Joining, Joining, Normal].map(Some));
    }

    #[test]
    fn a_restart_without_tunnels_moves_no_traffic() {
        let steps = [(0, BackendState::Unknown, false, false), (5, BackendState::Dead, false, false)];
        assert_eq!(preferences(&steps), [None, Some(Preference::Normal)]);
    }
}
