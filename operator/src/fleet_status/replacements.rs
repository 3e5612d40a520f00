//! Finds the policies that can take over from the ones that they rename.

use std::collections::BTreeSet;

use sluice_crds::{Kind, reason};
use sluice_index::ObjectKey;
use sluice_status::{NodeCounts, StatusInput};

use super::FleetStatus;

impl FleetStatus {
    /// Returns the uid and generation of each policy that some node enforces or could enforce, or that selects no node.
    pub fn working(&self) -> BTreeSet<(String, i64)> {
        let working = self.objects.iter().filter(|(key, (input, counts))| self.works(key, input, counts));
        working.map(|(_, (input, _))| (input.uid.clone(), input.generation)).collect()
    }

    fn works(&self, key: &ObjectKey, input: &StatusInput, counts: &NodeCounts) -> bool {
        let is_idle = counts.desired == 0 && input.rejection.is_none() && input.rollout().is_none();
        let is_valid = input.rejection.as_ref().is_none_or(|(why, _)| why != reason::INVALID);
        match key.kind {
            Kind::XdpFilter | Kind::XdpProtection => counts.programmed > 0 || is_idle,
            // No node can try a load balancer while its predecessor has the VIP.
            Kind::XdpLoadBalancer => counts.programmed > 0 || is_valid && self.has_interfaces_of(key),
            _ => false,
        }
    }

    /// Whether some node has all the interfaces that the load balancer names.
    fn has_interfaces_of(&self, key: &ObjectKey) -> bool {
        let Some(balancer) = self.source.objects.get(key).and_then(|object| object.balancer()) else {
            return false;
        };
        let names = &balancer.spec.interfaces.names;
        self.nodes
            .values()
            .any(|node| names.iter().all(|name| node.facts.nics.iter().any(|nic| nic.name == name.as_str())))
    }
}
