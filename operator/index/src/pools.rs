//! Derives the effective address pools from the objects, the namespaces and the fleet configuration.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use ipnet::{IpAdd, IpNet, IpSub};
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

    /// Returns, by uid, the pools that overlap an older one. Each has the position of its range and the older pool's name.
    pub(crate) fn pool_overlaps(&self) -> BTreeMap<String, (usize, String)> {
        let first_overlap = |(pool, older): (&AddressPool, Vec<&AddressPool>)| {
            let found = older.into_iter().find_map(|older| {
                let overlaps = |own: &AddressRange| older.ranges.iter().any(|range| range.overlaps(own));
                Some((pool.ranges.iter().position(overlaps)?, older.object.name.clone()))
            });
            Some((pool.object.uid.clone(), found?))
        };
        self.with_older_pools().filter_map(first_overlap).collect()
    }

    fn with_older_pools(&self) -> impl Iterator<Item = (&AddressPool, Vec<&AddressPool>)> {
        let aged = |entry| Some((IndexEntry::address_pool(entry)?, entry.first_seen));
        let pools: Vec<(&AddressPool, i64)> = self.entries.values().filter_map(aged).collect();
        pools.clone().into_iter().map(move |(pool, own)| {
            (pool, pools.iter().filter(|(_, other)| *other < own).map(|(older, _)| *older).collect())
        })
    }

    /// A pool gets no address that an older pool has.
    ///
    /// An address stays granted while a load balancer uses it. Deleting, renaming, shrinking or restricting an XdpAddressPool
    /// therefore interrupts no Service.
    pub(crate) fn update_pools(&mut self, desired: &Desired) {
        let previous = std::mem::take(&mut self.pools);
        let mut pools = Vec::new();
        for (pool, older) in self.with_older_pools() {
            let taken = older.iter().flat_map(|older| &older.ranges);
            let ranges = taken.fold(pool.ranges.clone(), |ranges, taken| {
                ranges.into_iter().flat_map(|range| without(range, taken)).collect()
            });
            let known = || {
                previous.iter().find(|old| old.object.name == pool.object.name)?.selected_namespaces.clone()
            };
            pools.push(AddressPool {
                ranges,
                selected_namespaces: select(pool, desired).or_else(known),
                ..pool.clone()
            });
        }
        self.pools = pools;
        let current = self.address_pools();
        // A load balancer that is not active yet may be the new name of one that was deleted in the same update.
        let balancers = self
            .entries
            .values()
            .filter_map(IndexEntry::claim)
            .map(|claim| claim.active.unwrap_or(claim.newest));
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

/// Returns the parts of `range` below and above `taken`.
fn without(range: AddressRange, taken: &AddressRange) -> Vec<AddressRange> {
    if !range.overlaps(taken) {
        return vec![range];
    }
    let (below, above) = match (taken.first, taken.last) {
        (IpAddr::V4(first), IpAddr::V4(last)) => {
            (first.saturating_sub(1).into(), last.saturating_add(1).into())
        }
        (IpAddr::V6(first), IpAddr::V6(last)) => {
            (first.saturating_sub(1).into(), last.saturating_add(1).into())
        }
        _ => return vec![range],
    };
    let lower =
        (range.first < taken.first).then_some(AddressRange { last: below, is_prefix: false, ..range });
    let upper = (taken.last < range.last).then_some(AddressRange { first: above, is_prefix: false, ..range });
    lower.into_iter().chain(upper).collect()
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
