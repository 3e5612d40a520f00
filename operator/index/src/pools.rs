//! Derives the effective address pools from the objects, the namespaces and the fleet configuration.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use ipnet::IpNet;
use sluice_policy::{AddressPool, AddressRange, BgpPeer};

use crate::desired::Desired;
use crate::entry::IndexEntry;
use crate::state::IndexState;

impl IndexState {
    /// Returns all pools in the order in which they assign addresses.
    pub fn address_pools(&self) -> Vec<AddressPool> {
        let of_fleet = self.fleet.address_pools.iter().map(AddressPool::from);
        let mut pools: Vec<AddressPool> = of_fleet.chain(self.pools.iter().cloned()).collect();
        pools.sort_by_key(|pool| (pool.is_open(), Reverse(pool.priority)));
        pools
    }

    /// An address stays granted while a load balancer uses it. Deleting, renaming, shrinking or restricting an XdpAddressPool
    /// therefore interrupts no Service.
    pub(crate) fn update_pools(&mut self, desired: &Desired) {
        let previous = std::mem::take(&mut self.pools);
        for pool in self.entries.values().filter_map(IndexEntry::address_pool) {
            let known = || {
                previous.iter().find(|old| old.object.name == pool.object.name)?.selected_namespaces.clone()
            };
            self.pools.push(AddressPool {
                selected_namespaces: select(pool, desired).or_else(known),
                ..pool.clone()
            });
        }
        let current = self.address_pools();
        let balancers = self.entries.values().filter_map(|entry| entry.active_balancer.as_ref());
        let used = balancers.flat_map(|one| one.addresses.iter().map(|vip| (*vip, &one.object.namespace)));
        let grants = |pool: &AddressPool, (vip, namespace): &(IpAddr, &String)| {
            pool.holds(*vip) && pool.is_granted_to(namespace)
        };
        let orphans: BTreeSet<_> =
            used.filter(|claim| !current.iter().any(|pool| grants(pool, claim))).collect();
        for pool in previous {
            let own = orphans.iter().filter(|claim| grants(&pool, claim));
            let (ranges, namespaces): (Vec<AddressRange>, _) = own
                .map(|(vip, namespace)| (AddressRange::from(IpNet::from(*vip)), (*namespace).clone()))
                .unzip();
            if !ranges.is_empty() {
                self.pools.push(AddressPool {
                    ranges,
                    namespaces,
                    selected_namespaces: None,
                    auto_assign: false,
                    is_retired: true,
                    ..pool
                });
            }
        }
    }
}

/// Returns the namespaces that the pool's selectors match, or `None` while their labels are unknown.
fn select(pool: &AddressPool, desired: &Desired) -> Option<BTreeSet<String>> {
    if pool.namespace_selectors.is_empty() {
        return Some(BTreeSet::new());
    }
    let matches =
        |labels: &BTreeMap<_, _>| pool.namespace_selectors.iter().any(|selector| selector.matches(labels));
    let selected = desired.namespaces.as_ref()?.iter().filter(|(_, labels)| matches(labels));
    Some(selected.map(|(name, _)| name.clone()).collect())
}

/// Hides the pools that do not choose this peer from it.
pub(crate) fn restrict(mut peer: BgpPeer, pools: &[AddressPool]) -> BgpPeer {
    let omits_peer =
        |pool: &&AddressPool| pool.peers.as_ref().is_some_and(|names| !names.contains(&peer.object.name));
    let ranges = pools.iter().filter(omits_peer).flat_map(|pool| &pool.ranges);
    peer.settings.excluded = ranges.flat_map(AddressRange::prefixes).collect();
    peer
}
