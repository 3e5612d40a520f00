//! Finds the interfaces that are stacked on others.

use std::collections::BTreeSet;

use sluice_netdev::{Facts, Nic, is_resolved_bridge, vlan_stripping_fix};

/// Adds the VLAN devices, bonds and bridges that are stacked on these interfaces, at any depth.
pub fn with_upper_devices(facts: &Facts, mut indexes: BTreeSet<u32>) -> BTreeSet<u32> {
    let mut pending: Vec<u32> = indexes.iter().copied().collect();
    while let Some(lower) = pending.pop() {
        let vlans = facts.nics.iter().filter(|nic| nic.vlan_parent == Some(lower)).map(|nic| nic.index);
        let controller = facts.nic(lower).and_then(|nic| nic.controller);
        for upper in vlans.chain(controller) {
            if indexes.insert(upper) {
                pending.push(upper);
            }
        }
    }
    indexes
}

/// Returns the bond or bridge that represents this interface on its LAN, or the interface itself.
pub fn top_controller<'a>(facts: &'a Facts, nic: &'a Nic) -> &'a Nic {
    let is_switch = |upper: &&Nic| {
        matches!(upper.driver.as_deref(), Some("bond" | "bridge" | "team"))
            || is_resolved_bridge(upper, &facts.nics)
    };
    let chain = std::iter::successors(Some(nic), |nic| facts.nic(nic.controller?).filter(is_switch));
    chain.take(facts.nics.len()).last().unwrap_or(nic)
}

/// Whether the interface strips the tags of VLAN devices on itself, or on its bond or bridge.
pub fn loses_vlan_tags(nic: &Nic, facts: &Facts) -> bool {
    let chain = std::iter::successors(Some(nic), |nic| facts.nic(nic.controller?));
    let carries_vlans = chain.take(facts.nics.len()).any(|nic| nic.vlan_devices);
    carries_vlans && vlan_stripping_fix(nic, &facts.nics).is_some()
}
