//! Finds the interfaces of pods that no policy concerns. The agent neither reads their offloads nor reapplies its plan for them.

use std::collections::BTreeSet;

use sluice_datapath::{LocalInterface, selects};
use sluice_netdev::{Facts, Nic};
use sluice_plan::NodePlan;

use super::interfaces::interfaces;
use super::nic_roles::is_of_pod;

/// Whether the NIC is a pod's interface on which the plan does not depend.
pub fn is_ignored(nic: &Nic, facts: &Facts, plan: &NodePlan) -> bool {
    // The ports of an uplink's bridge or bond determine its features and its guests.
    let is_pod_switch = |index| {
        facts.nic(index).is_some_and(|switch| {
            matches!(switch.driver.as_deref(), Some("bridge" | "openvswitch")) && !is_in_use(switch, plan)
        })
    };
    plan.filters.tables.steering.is_empty()
        && is_of_pod(nic, &facts.addresses)
        && !is_in_use(nic, plan)
        && nic.controller.is_none_or(is_pod_switch)
}

/// Whether any interfaces have changed, and each is ignored in both its new and its previous state.
pub fn are_ignored(changed: &[Nic], facts: &Facts, plan: &NodePlan) -> bool {
    let before = changed.iter().filter_map(|nic| facts.nic(nic.index));
    !changed.is_empty() && changed.iter().chain(before).all(|nic| is_ignored(nic, facts, plan))
}

pub fn ignored(facts: &Facts, plan: &NodePlan) -> BTreeSet<u32> {
    facts.nics.iter().filter(|nic| is_ignored(nic, facts, plan)).map(|nic| nic.index).collect()
}

/// Describes the other interfaces as if the ignored ones did not exist.
pub fn others(facts: &Facts, plan: &NodePlan) -> Vec<LocalInterface> {
    let nics = facts.nics.iter().filter(|nic| !is_ignored(nic, facts, plan)).cloned().collect();
    interfaces(&Facts { nics, addresses: facts.addresses.clone(), ..Facts::default() }, plan)
}

/// Whether the NIC is an uplink, carries VLANs, has an XDP program, or is selected by a policy.
fn is_in_use(nic: &Nic, plan: &NodePlan) -> bool {
    let interface = LocalInterface {
        name: nic.name.clone(),
        alt_names: nic.alt_names.clone(),
        former_names: nic.former_names.clone(),
        ..LocalInterface::default()
    };
    let filters = plan.filters.parts.iter().map(|part| &part.interfaces);
    let mut selectors = filters.chain(plan.balancers.parts.iter().map(|part| &part.interfaces));
    nic.default_route
        || nic.vlan_devices
        || nic.xdp.is_some()
        || selectors.any(|selector| selects(selector, &interface))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pod_is_ignored_unless_it_is_or_was_a_port_of_an_uplink() {
        let nic = |index, driver: &str| Nic { index, driver: Some(driver.into()), ..Nic::default() };
        let pod = |index, controller| Nic { controller, ..nic(index, "veth") };
        let nics = vec![
            nic(2, "bridge"),
            Nic { default_route: true, ..nic(3, "bridge") },
            nic(4, "bond"),
            pod(5, Some(3)),
        ];
        let (facts, plan) = (Facts { nics, ..Facts::default() }, NodePlan::default());
        let changed =
            [pod(9, None), pod(9, Some(2)), pod(9, Some(3)), pod(9, Some(4)), pod(5, None), nic(9, "ice")];
        assert_eq!(
            changed.map(|one| are_ignored(&[one], &facts, &plan)),
            [true, true, false, false, false, false]
        );
    }
}
