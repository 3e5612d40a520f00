//! Decides which VIPs this node can serve.

use std::collections::BTreeSet;
use std::net::IpAddr;

use sluice_datapath::reason;
use sluice_plan::BalancerPart;

use crate::balancer::NodeView;

/// This node's own knowledge of the backends.
pub struct Backends<'a> {
    /// Returns `None` while the path to a backend is unknown.
    pub has_path: &'a dyn Fn(IpAddr) -> Option<bool>,
    /// The policy UID and the backend address of each failing check.
    pub failing: BTreeSet<(&'a str, IpAddr)>,
}

#[derive(Debug, Default, PartialEq, Eq)]
pub struct Readiness {
    ready: BTreeSet<IpAddr>,
    /// VIPs with a backend whose path is not known yet. They keep their previous state unless they are also ready.
    pub unknown: BTreeSet<IpAddr>,
}

impl Readiness {
    /// A VIP with several ports is ready if one port has a backend.
    pub fn of(view: &NodeView, backends: &Backends<'_>) -> Readiness {
        let mut readiness = Readiness::default();
        for part in
            view.plan.balancers.parts.iter().filter(|part| !balancing_interfaces(view, part).is_empty())
        {
            for target in part.targets.iter().filter(|target| target.healthy) {
                let Some(vip) = part.vips.get(target.vip as usize).map(|vip| vip.address) else { continue };
                if readiness.ready.contains(&vip)
                    || backends.failing.contains(&(&part.policy.uid, target.backend))
                {
                    continue;
                }
                match (backends.has_path)(target.backend) {
                    Some(true) => _ = readiness.ready.insert(vip),
                    None => _ = readiness.unknown.insert(vip),
                    Some(false) => {}
                }
            }
        }
        readiness
    }

    /// Returns the VIPs to advertise, given those that were advertised before.
    pub fn serving(&self, before: &BTreeSet<IpAddr>) -> BTreeSet<IpAddr> {
        &self.ready | &(&self.unknown & before)
    }
}

/// Returns the interfaces that are up and balance this part. There are none if packets cannot leave for the backends.
pub fn balancing_interfaces(view: &NodeView, part: &BalancerPart) -> BTreeSet<u32> {
    let outcome = view.outcome(part).filter(|outcome| {
        part.balances && outcome.problems.iter().all(|problem| problem.reason != reason::EGRESS_CLOSED)
    });
    let indexes =
        outcome.into_iter().flat_map(|outcome| &outcome.interfaces).map(|interface| interface.ifindex);
    indexes.filter(|index| view.facts.nic(*index).is_some_and(|nic| nic.up)).collect()
}

#[cfg(test)]
mod tests {
    use sluice_datapath::Problem;

    use super::*;
    use crate::balancer::node_view::fixtures::{BACKEND, VIP, ip, view};

    fn serves(view: &NodeView, path: Option<bool>, failing: &[(&str, IpAddr)], served_before: bool) -> bool {
        let backends = Backends { has_path: &|_| path, failing: failing.iter().copied().collect() };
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
    fn an_unknown_path_keeps_the_previous_state() {
        for before in [false, true] {
            assert_eq!(serves(&view(|_| ()), None, &[], before), before);
        }
    }

    #[test]
    fn a_node_that_cannot_balance_serves_nothing() {
        let [mut down, mut closed, mut failed] = [(); 3].map(|()| view(|_| ()));
        down.facts.nics[0].up = false;
        closed.outcomes[0].problems.push(Problem::new(reason::EGRESS_CLOSED, String::new()));
        failed.outcomes.clear();
        let (backend_only, draining) =
            (view(|part| part.balances = false), view(|part| part.targets[0].healthy = false));
        for view in [down, closed, failed, backend_only, draining] {
            assert!(!serves(&view, Some(true), &[], true), "{view:?}");
        }
    }
}
