//! Finds the interfaces that are stacked on others.

use std::collections::BTreeSet;

use sluice_netdev::Facts;

/// Adds the VLAN devices, bonds and bridges that are stacked on these interfaces, at any depth.
pub fn with_upper_devices(facts: &Facts, mut indexes: BTreeSet<u32>) -> BTreeSet<u32> {
    let mut pending: Vec<u32> = indexes.iter().copied().collect();
    while let Some(lower) = pending.pop() {
        let vlans = facts.nics.iter().filter(|nic| nic.vlan_parent == Some(lower)).map(|nic| nic.index);
        let controller = facts.nic(lower).and_then(|nic| nic.controller);
        pending.extend(vlans.chain(controller).filter(|upper| indexes.insert(*upper)));
    }
    indexes
}
