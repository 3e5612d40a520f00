//! Finds the VIPs that can move to another node without harm, and those that should.

use std::collections::BTreeSet;
use std::net::IpAddr;

use sluice_plan::BalancerPart;

use super::preference::sole_backends;
use super::standing::{has_working_tunnel, is_searchable};
use crate::assessment::{Assessment, BackendState, BalancerState};
use crate::view::View;

pub struct Mobility {
    /// The VIPs whose connections survive a move.
    pub movable: BTreeSet<IpAddr>,
    /// The movable VIPs of a node that is out of service. It keeps those whose traffic all ends on it, because a move would gain nothing.
    pub leaving: BTreeSet<IpAddr>,
    /// The movable VIPs that any node serves equally well, and whose backends this node all reaches.
    pub spreadable: BTreeSet<IpAddr>,
}

impl Mobility {
    pub fn of(view: &View, assessment: &Assessment) -> Mobility {
        let has_tunnel = has_working_tunnel(&view.plan, assessment);
        let movable = vips_where(view, assessment, |part, state| {
            if part.settings.is_service {
                has_tunnel && is_searchable(&part)
            } else {
                has_no_records(part, state)
            }
        });
        let sole_backends = sole_backends(&view.plan.balancers);

        if view.is_out_of_service() {
            let ends_here =
                |vip: &IpAddr| sole_backends.get(vip).is_some_and(|backend| view.addresses.contains(backend));
            let leaving = movable.iter().copied().filter(|vip| !ends_here(vip)).collect();
            return Mobility { movable, leaving, spreadable: BTreeSet::new() };
        }
        let mut spreadable = vips_where(view, assessment, |_, state| {
            state
                .backends
                .values()
                .all(|backend| matches!(backend, BackendState::Open | BackendState::Closed))
        });
        spreadable.retain(|vip| movable.contains(vip) && !sole_backends.contains_key(vip));
        Mobility { movable, leaving: BTreeSet::new(), spreadable }
    }
}

/// Whether any node finds the connections of static backends. During a drain or a detour, only this node has the records of those
/// without an agent.
fn has_no_records(part: &BalancerPart, state: &BalancerState) -> bool {
    is_searchable(&part) || (part.settings.drains.is_empty() && state.bypassed.is_empty())
}

/// Returns the VIPs whose load balancers all meet the condition.
fn vips_where(
    view: &View,
    assessment: &Assessment,
    condition: impl Fn(&BalancerPart, &BalancerState) -> bool,
) -> BTreeSet<IpAddr> {
    let mut meeting = BTreeSet::new();
    let mut failing = BTreeSet::new();
    for part in &view.plan.balancers.parts {
        let is_met = assessment.get(&part.policy.uid).is_some_and(|state| condition(part, state));
        let vips = if is_met { &mut meeting } else { &mut failing };
        vips.extend(part.vips.iter().map(|vip| vip.address));
    }
    &meeting - &failing
}
