//! The engine's state as the load balancer's tasks see it.

use std::collections::BTreeSet;
use std::sync::Arc;

use sluice_balance::View;
use sluice_datapath::PolicyOutcome;
use sluice_netdev::Facts;
use sluice_plan::{BalancerPart, Epoch, NodePlan, Probe};
use sluice_problem::Reason;

#[derive(Clone, Debug, Default)]
pub struct NodeView {
    pub plan: Arc<NodePlan>,
    /// The last epoch in which the operator confirmed the plan.
    pub epoch: Epoch,
    pub facts: Facts,
    /// Empty if the plan could not be applied.
    pub outcomes: Vec<PolicyOutcome>,
}

impl NodeView {
    pub fn outcome(&self, part: &BalancerPart) -> Option<&PolicyOutcome> {
        let parts = &self.plan.balancers.parts;
        // The balancers' outcomes come last and in the plan's order, which saves a search among thousands.
        let expected_position = parts
            .element_offset(part)
            .and_then(|offset| (self.outcomes.len() + offset).checked_sub(parts.len()));
        if let Some(position) = expected_position
            && let Some(outcome) = self.outcomes.get(position)
            && outcome.policy == part.policy
        {
            return Some(outcome);
        }
        self.outcomes.iter().find(|outcome| outcome.policy == part.policy)
    }

    /// Returns the facts that the load balancer's state machine needs.
    pub(super) fn summary(&self) -> View {
        let mut addresses: Vec<_> =
            self.facts.addresses.iter().filter(|local| local.global && !local.vip).collect();
        // The addresses of uplinks come first.
        addresses.sort_by_key(|local| !self.facts.nic(local.index).is_some_and(|nic| nic.default_route));

        let parts = &self.plan.balancers.parts;
        // A static load balancer's warning may concern an interface that no Service uses.
        let with_fallback = parts.iter().filter(|part| part.settings.probe == Probe::Tunnel);
        let mut notes =
            with_fallback.filter_map(|part| self.outcome(part)).flat_map(|outcome| &outcome.notes);
        View {
            plan: self.plan.clone(),
            epoch: self.epoch,
            addresses: addresses.into_iter().map(|local| local.address).collect(),
            inactive: (0..parts.len())
                .filter(|position| balancing_interfaces(self, &parts[*position]).is_empty())
                .collect(),
            tunnel_fault: notes
                .find(|note| note.reason == Reason::PacketsMerged)
                .map(|note| note.message.clone()),
        }
    }
}

/// Returns the interfaces that are up and balance this part. There are none if packets cannot leave for the backends.
pub fn balancing_interfaces(view: &NodeView, part: &BalancerPart) -> BTreeSet<u32> {
    let Some(outcome) = view.outcome(part) else { return BTreeSet::new() };
    let is_egress_closed = outcome.problems.iter().any(|problem| problem.reason == Reason::EgressClosed);
    if !part.balances || is_egress_closed {
        return BTreeSet::new();
    }
    let indexes = outcome.interfaces.iter().map(|interface| interface.ifindex);
    indexes.filter(|index| view.facts.nic(*index).is_some_and(|nic| nic.up)).collect()
}

/// Builders for the tests of the tasks.
#[cfg(test)]
pub mod fixtures {
    use std::net::IpAddr;

    use sluice_datapath::InterfaceOutcome;
    use sluice_netdev::{Nic, NodeAddr};
    use sluice_plan::{Balancers, TargetRef, VipRef};

    use super::*;

    pub const VIP: &str = "192.0.2.10";
    pub const BACKEND: &str = "192.0.2.7";

    pub fn ip(text: &str) -> IpAddr {
        text.parse().expect("an address")
    }

    pub fn nic(index: u32) -> Nic {
        Nic { index, up: true, mac: Some([2, 0, 0, 0, 0, index as u8]), ..Nic::default() }
    }

    pub fn address(index: u32, text: &str, prefix_length: u8) -> NodeAddr {
        NodeAddr { index, address: ip(text), prefix_length, global: true, vip: false }
    }

    /// Returns a node that balances [`VIP`] to [`BACKEND`] on interface 2, which has no address.
    pub fn view(edit: impl FnOnce(&mut BalancerPart)) -> NodeView {
        let mut part = BalancerPart {
            balances: true,
            vips: vec![VipRef { address: ip(VIP), port: 80, protocol: 6, name: "http".into() }],
            targets: vec![TargetRef { vip: 0, backend: ip(BACKEND), healthy: true }],
            ..BalancerPart::default()
        };
        edit(&mut part);
        let interfaces =
            vec![InterfaceOutcome { name: "eth0".into(), ifindex: 2, attachment: None, problem: None }];
        let outcome = PolicyOutcome {
            policy: part.policy.clone(),
            interfaces,
            selected: 1,
            problems: vec![],
            notes: vec![],
        };
        let plan = NodePlan {
            balancers: Balancers { parts: vec![part], ..Balancers::default() },
            ..NodePlan::default()
        };
        NodeView {
            plan: Arc::new(plan),
            epoch: Epoch::default(),
            facts: Facts { nics: vec![nic(2)], ..Facts::default() },
            outcomes: vec![outcome],
        }
    }
}

#[cfg(test)]
mod tests {

    use sluice_problem::Problem;

    use super::fixtures::view;
    use super::*;

    #[test]
    fn a_load_balancer_without_a_working_interface_is_inactive() {
        let [mut down, mut closed, mut failed] = [(); 3].map(|()| view(|_| ()));
        down.facts.nics[0].up = false;
        closed.outcomes[0].problems.push(Problem::new(Reason::EgressClosed, String::new()));
        failed.outcomes.clear();
        assert_eq!(
            [down, closed, failed, view(|_| ())].map(|view| view.summary().inactive.len()),
            [1, 1, 1, 0]
        );
    }

    #[test]
    fn only_the_merged_packets_of_a_service_turn_the_tunnel_off() {
        for (probe, has_fault) in [(Probe::Tunnel, true), (Probe::Tcp, false)] {
            let mut view = view(|part| part.settings.probe = probe);
            view.outcomes[0].notes.push(Problem::new(Reason::PacketsMerged, String::new()));
            assert_eq!(view.summary().tunnel_fault.is_some(), has_fault);
        }
    }
}
