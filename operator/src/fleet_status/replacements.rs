//! Finds the policies that can take over from the ones that they rename.

use std::collections::BTreeSet;

use sluice_crds::Kind;
use sluice_index::{Index, ObjectKey, Policy};
use sluice_lint::machine::{fits_pattern, selects};
use sluice_policy::Balancer;
use sluice_problem::Reason;
use sluice_proto::v1::Nic;
use sluice_status::{NodeCounts, NodeState, StatusInput};

use super::FleetStatus;

impl FleetStatus {
    /// Returns the uid and generation of each policy that some node enforces or could enforce, or that selects no node.
    pub fn working(&self, index: &Index) -> BTreeSet<(String, i64)> {
        let working =
            self.objects.iter().filter(|(key, (input, counts))| self.works(index, key, input, counts));
        working.map(|(_, (input, _))| (input.uid.clone(), input.generation)).collect()
    }

    fn works(&self, index: &Index, key: &ObjectKey, input: &StatusInput, counts: &NodeCounts) -> bool {
        let is_idle = counts.desired == 0 && input.rejection.is_none() && input.rollout().is_none();
        let is_valid = input.rejection.as_ref().is_none_or(|problem| problem.reason != Reason::Invalid);
        match key.kind {
            Kind::XdpFilter | Kind::XdpProtection => counts.programmed > 0 || is_idle,
            // No node can try a load balancer while its predecessor has the VIP.
            Kind::XdpLoadBalancer => {
                counts.programmed > 0 || (is_valid && self.has_interfaces_of(index, key))
            }
            _ => false,
        }
    }

    /// Whether one of the load balancer's nodes has its interfaces. If it selects no node, all nodes count.
    fn has_interfaces_of(&self, index: &Index, key: &ObjectKey) -> bool {
        let Some(Policy::Balancer(new)) =
            index.state().entries.get(key).and_then(|entry| entry.last_valid.as_ref())
        else {
            return false;
        };

        let is_selected = |name: &String| index.labels(name).is_some_and(|labels| new.nodes.matches(labels));
        let selects_no_node = !self.nodes.keys().any(is_selected);
        let nodes = || {
            self.nodes
                .iter()
                .filter(|(name, _)| selects_no_node || is_selected(name))
                .map(|(_, node)| &**node)
        };
        let can_run = |node: &NodeState| {
            let nics = &node.facts.nics;
            new.interfaces.names.iter().all(|name| nics.iter().any(|nic| nic.name == *name))
                && nics.iter().any(|nic| runs_on(new, nic))
        };

        let nics = || nodes().flat_map(|node| &node.facts.nics);
        let is_used = |pattern: &String| nics().any(|nic| fits_pattern(pattern, &nic.name));
        // A pattern that matches nothing may be meant for other hardware. It is harmless if the VIP keeps all its interfaces.
        let keeps_interfaces = || {
            let mut owners = self
                .balancers
                .iter()
                .filter(|old| old.addresses.iter().any(|vip| new.addresses.contains(vip)));
            owners.all(|old| nics().all(|nic| runs_on(new, nic) || !runs_on(old, nic)))
        };
        nodes().any(can_run) && (new.interfaces.patterns.iter().all(is_used) || keeps_interfaces())
    }
}

fn runs_on(balancer: &Balancer, nic: &Nic) -> bool {
    selects(&balancer.interfaces, &nic.name, nic.default_route)
}
