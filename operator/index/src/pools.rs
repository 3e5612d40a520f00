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
        let fleet_pools = self.fleet.address_pools.iter().map(AddressPool::from);
        let mut pools: Vec<AddressPool> = fleet_pools.chain(self.pools.iter().cloned()).collect();
        pools.sort_by_key(|pool| (pool.is_open(), Reverse(pool.priority)));
        pools
    }

    /// Returns, by uid, the pools that overlap an older one. Each has the position of its range and the older pool's name.
    pub(crate) fn pool_overlaps(&self) -> BTreeMap<String, (usize, String)> {
        let mut overlaps = BTreeMap::new();
        for (pool, older_pools) in self.with_older_pools() {
            for older in older_pools {
                let overlaps_older =
                    |range: &AddressRange| older.ranges.iter().any(|taken| taken.overlaps(range));
                if let Some(position) = pool.ranges.iter().position(overlaps_older) {
                    overlaps.insert(pool.object.uid.clone(), (position, older.object.name.clone()));
                    break;
                }
            }
        }
        overlaps
    }

    /// Returns each pool together with the pools that the operator saw before it.
    fn with_older_pools(&self) -> impl Iterator<Item = (&AddressPool, Vec<&AddressPool>)> {
        let pools =
            || self.entries.values().filter_map(|entry| Some((entry.address_pool()?, entry.first_seen)));
        let all_pools: Vec<(&AddressPool, i64)> = pools().collect();
        pools().map(move |(pool, first_seen)| {
            let older = all_pools.iter().filter(|(_, other_first_seen)| *other_first_seen < first_seen);
            (pool, older.map(|(older, _)| *older).collect())
        })
    }

    /// Recomputes the effective pools. A pool gets no address that an older pool has.
    ///
    /// An address stays granted while a load balancer uses it. Deleting, renaming, shrinking or restricting an XdpAddressPool
    /// therefore interrupts no Service, and neither does the removal of a sharing group.
    pub(crate) fn update_pools(&mut self, desired: &Desired) {
        let previous = std::mem::take(&mut self.pools);
        let mut pools = Vec::new();
        for (pool, older_pools) in self.with_older_pools() {
            let mut ranges = pool.ranges.clone();
            for taken in older_pools.iter().flat_map(|older| &older.ranges) {
                ranges = ranges.into_iter().flat_map(|range| without(range, taken)).collect();
            }
            let selected_namespaces = select_namespaces(pool, desired).or_else(|| {
                let old = previous.iter().find(|old| old.object.name == pool.object.name)?;
                old.selected_namespaces.clone()
            });
            pools.push(AddressPool { ranges, selected_namespaces, ..pool.clone() });
        }
        self.pools = pools;

        let retired = self.retired_pools(previous);
        self.pools.extend(retired);
    }

    /// Reduces the previous pools to the grants that are in use, and that no current pool has.
    fn retired_pools(&self, previous: Vec<AddressPool>) -> Vec<AddressPool> {
        let current = self.address_pools();
        let mut orphans = self.grants_in_use();
        orphans.retain(|grant| !current.iter().any(|pool| grant.is_given_by(pool)));

        let mut retired = Vec::new();
        for pool in previous {
            let kept = Vec::from_iter(orphans.iter().filter(|grant| grant.is_given_by(&pool)));
            if kept.is_empty() {
                continue;
            }
            let vips = BTreeSet::from_iter(kept.iter().map(|grant| grant.vip));
            let namespaces = BTreeSet::from_iter(kept.iter().map(|grant| grant.namespace));
            let mut sharing = pool.sharing.clone();
            for group in &mut sharing {
                group.retain(|namespace| namespaces.contains(namespace.as_str()));
            }
            sharing.retain(|group| group.len() > 1);
            retired.push(AddressPool {
                ranges: vips.into_iter().map(|vip| AddressRange::from(IpNet::from(vip))).collect(),
                namespaces: namespaces.into_iter().map(str::to_owned).collect(),
                sharing,
                selected_namespaces: None,
                auto_assign: false,
                is_retired: true,
                ..pool
            });
        }
        retired
    }

    fn grants_in_use(&self) -> Vec<Grant<'_>> {
        let mut users = BTreeMap::<IpAddr, BTreeSet<&str>>::new();
        for claim in self.entries.values().filter_map(IndexEntry::claim) {
            // A load balancer that is not active yet may be the new name of one that was deleted in the same update.
            let balancer = claim.active.unwrap_or(claim.newest);
            for &vip in &balancer.addresses {
                users.entry(vip).or_default().insert(&balancer.object.namespace);
            }
        }

        let mut grants = Vec::new();
        for (vip, namespaces) in users {
            for &namespace in &namespaces {
                grants.extend(namespaces.iter().map(|&partner| Grant { vip, namespace, partner }));
            }
        }
        grants
    }
}

/// The permission of a namespace to use a VIP beside a partner, which may be that namespace itself.
struct Grant<'a> {
    vip: IpAddr,
    namespace: &'a str,
    partner: &'a str,
}

impl Grant<'_> {
    fn is_given_by(&self, pool: &AddressPool) -> bool {
        pool.holds(self.vip)
            && pool.is_granted_to(self.namespace)
            && AddressPool::may_share(std::slice::from_ref(pool), self.vip, self.namespace, self.partner)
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

    let mut parts = Vec::new();
    if range.first < taken.first {
        parts.push(AddressRange { last: below, is_prefix: false, ..range });
    }
    if taken.last < range.last {
        parts.push(AddressRange { first: above, is_prefix: false, ..range });
    }
    parts
}

/// Returns the namespaces that the pool's selectors match, or `None` while their labels are unknown.
fn select_namespaces(pool: &AddressPool, desired: &Desired) -> Option<BTreeSet<String>> {
    if pool.namespace_selectors.is_empty() {
        return Some(BTreeSet::new());
    }
    let matches =
        |labels: &BTreeMap<_, _>| pool.namespace_selectors.iter().any(|selector| selector.matches(labels));
    let selected = desired.namespaces.as_ref()?.iter().filter(|(_, labels)| matches(labels));
    Some(selected.map(|(name, _)| name.clone()).collect())
}

/// Returns the peer with the ranges of all pools that choose only other peers excluded.
pub(crate) fn restrict(mut peer: BgpPeer, pools: &[AddressPool]) -> BgpPeer {
    let omits_peer =
        |pool: &&AddressPool| pool.peers.as_ref().is_some_and(|names| !names.contains(&peer.object.name));
    let ranges = pools.iter().filter(omits_peer).flat_map(|pool| &pool.ranges);
    peer.settings.excluded = ranges.flat_map(AddressRange::prefixes).collect();
    peer
}
