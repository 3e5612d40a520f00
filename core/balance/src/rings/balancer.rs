//! The rings of a whole balancer.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use sluice_policy::Balancer;

use super::drain_rules::{DrainRules, RingChange};
use super::drains::{Drains, LiveBackends, draining_backends};
use super::hash;
use super::placement::{KeptRing, Placement};
use super::rebalance::{Weighted, repair};
use super::ring::Ring;
use super::vip::Vip;

/// The committed ring of each VIP.
pub type Rings = BTreeMap<Vip, Ring>;

/// Yields the virtual addresses of a balancer: each address with each port, in the object's order.
pub fn vips(balancer: &Balancer) -> impl Iterator<Item = Vip> + '_ {
    balancer.addresses.iter().flat_map(|&address| {
        balancer.ports.iter().map(move |port| Vip { address, port: port.port, protocol: port.protocol })
    })
}

/// Repairs every ring of a balancer without draining. The rings of VIPs that it no longer has are dropped.
pub fn repair_all(previous: &Rings, balancer: &Balancer, unhealthy: &BTreeSet<IpAddr>) -> Rings {
    let (rings, _) = advance(previous, &Drains::new(), balancer, unhealthy, &LiveBackends::default(), 0);
    rings
}

/// Repairs every ring of a balancer, and determines which slots are unsettled. `unhealthy` backends lose their slots, and their
/// connections unless the vote is disputed. Spares get slots if all other backends are closed. `now` is in Unix milliseconds.
pub fn advance(
    rings: &Rings,
    drains: &Drains,
    balancer: &Balancer,
    unhealthy: &BTreeSet<IpAddr>,
    live: &LiveBackends,
    now: i64,
) -> (Rings, Drains) {
    advance_with(Placement::ByWeight, rings, drains, balancer, unhealthy, live, now)
}

/// Like [`advance`], with any rule for assigning the slots.
pub fn advance_with(
    placement: Placement,
    rings: &Rings,
    drains: &Drains,
    balancer: &Balancer,
    unhealthy: &BTreeSet<IpAddr>,
    live: &LiveBackends,
    now: i64,
) -> (Rings, Drains) {
    let mut next_rings = Rings::new();
    let mut next_drains = Drains::new();
    for vip in vips(balancer) {
        let backends = open_backends(balancer, vip, live);
        let predecessor = predecessor(rings, balancer, vip);
        let before = rings.get(&predecessor);
        // The port of another protocol has none of this one's flows.
        let has_flows = predecessor.protocol == vip.protocol;
        let drains = match drains.get(&predecessor) {
            Some(drains) if has_flows => drains.as_slice(),
            _ => &[],
        };

        let seed = seed(balancer, vip);
        let slots = balancer.slots;
        let ring = if placement == Placement::ByWeight {
            repair(before, drains, seed, &backends, unhealthy, slots)
        } else {
            let bypassed = &live.bypassed;
            KeptRing { placement, backends: &backends, unhealthy, bypassed, seed, slots }.next(before)
        };

        if has_flows && let Some(before) = before {
            let balancer = &placement.with_spares(balancer, &ring);
            let change = RingChange { before, drains, after: &ring };
            let vip_drains = DrainRules::new(balancer, vip, change, unhealthy, live, now).next();
            if !vip_drains.is_empty() {
                next_drains.insert(vip, vip_drains);
            }
        }
        next_rings.insert(vip, ring);
    }
    (next_rings, next_drains)
}

/// Returns the backends that take new connections. If none of them has a weight, each spare that can serve gets the weight 1.
fn open_backends(balancer: &Balancer, vip: Vip, live: &LiveBackends) -> Vec<Weighted> {
    let open = balancer.backends_of(vip.address).filter(|backend| !live.closed.contains(&backend.address));
    let mut backends = Vec::from_iter(open.map(|backend| (backend.address, backend.weight)));
    if backends.iter().all(|(_, weight)| *weight == 0) {
        for (spare, weight) in &mut backends {
            if live.serving.contains(spare) {
                *weight = 1;
            }
        }
    }
    backends
}

/// Returns the VIP whose ring this one continues. A Service's new entry may have been part of a port range, so it continues the closest
/// lower one. That also keeps all ports of an address on the same nodes.
fn predecessor(rings: &Rings, balancer: &Balancer, vip: Vip) -> Vip {
    if balancer.options.service.is_none() || rings.contains_key(&vip) {
        return vip;
    }
    let siblings = rings.keys().copied().filter(|other| other.address == vip.address);
    let closeness = |other: &Vip| (other.protocol == vip.protocol, other.port < vip.port, other.port);
    siblings.max_by_key(closeness).unwrap_or(vip)
}

/// Returns the backends that may have connections: those that own a slot and those that are draining.
pub fn held_backends(rings: &Rings, drains: &Drains) -> BTreeSet<IpAddr> {
    let mut held = draining_backends(drains.values().flatten());
    held.extend(rings.values().flat_map(Ring::backends));
    held
}

/// Returns the seed of a VIP's ring. All ports of a Service have the same seed, so their rings are equal and a node stores only one.
fn seed(balancer: &Balancer, vip: Vip) -> u64 {
    let port_and_protocol = u64::from(vip.port) << 8 | u64::from(vip.protocol);
    let salt = if balancer.options.service.is_some() { 0 } else { port_and_protocol };
    hash::mix(hash::address(0, vip.address) ^ salt)
}
