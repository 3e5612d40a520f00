//! The rings of a whole balancer.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use sluice_policy::Balancer;

use super::drain_rules::DrainRules;
use super::drains::{Drains, LiveBackends, draining_backends};
use super::hash;
use super::placement::{KeptRing, Placement};
use super::rebalance::repair;
use super::ring::Ring;
use super::vip::Vip;

/// The committed ring of each VIP.
pub type Rings = BTreeMap<Vip, Ring>;

/// The virtual addresses of a balancer: each address with each port, in the object's order.
pub fn vips(balancer: &Balancer) -> impl Iterator<Item = Vip> + '_ {
    balancer.addresses.iter().flat_map(|&address| {
        balancer.ports.iter().map(move |port| Vip { address, port: port.port, protocol: port.protocol })
    })
}

/// Repairs every ring of a balancer without draining. The rings of VIPs that it no longer has are dropped.
pub fn repair_all(previous: &Rings, balancer: &Balancer, unhealthy: &BTreeSet<IpAddr>) -> Rings {
    advance(previous, &Drains::new(), balancer, unhealthy, &LiveBackends::default(), 0).0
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
    let (mut next_rings, mut next_drains) = (Rings::new(), Drains::new());
    for vip in vips(balancer) {
        let open =
            balancer.backends_of(vip.address).filter(|backend| !live.closed.contains(&backend.address));
        let mut backends = Vec::from_iter(open.map(|backend| (backend.address, backend.weight)));
        if backends.iter().all(|(_, weight)| *weight == 0) {
            backends.iter_mut().for_each(|(spare, weight)| *weight = live.serving.contains(spare).into());
        }
        let predecessor = predecessor(rings, balancer, vip);
        let before = rings.get(&predecessor);
        // The port of another protocol has none of this one's flows.
        let has_flows = predecessor.protocol == vip.protocol;
        let drains = drains.get(&predecessor).filter(|_| has_flows).map_or(&[][..], Vec::as_slice);
        let seed = seed(balancer, vip);
        let slots = balancer.slots;
        let ring = if placement == Placement::ByWeight {
            repair(before, drains, seed, &backends, unhealthy, slots)
        } else {
            let bypassed = &live.bypassed;
            KeptRing { placement, backends: &backends, unhealthy, bypassed, seed, slots }.next(before)
        };
        let balancer = &placement.with_spares(balancer, &ring);
        let rules = before
            .filter(|_| has_flows)
            .map(|before| DrainRules::new(balancer, vip, [before, &ring], drains, (unhealthy, live), now));
        next_drains.extend(rules.map(|rules| (vip, rules.next())).filter(|(_, drains)| !drains.is_empty()));
        next_rings.insert(vip, ring);
    }
    (next_rings, next_drains)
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

/// The ports of a Service have one seed. Their rings are then equal, and a node stores only one.
fn seed(balancer: &Balancer, vip: Vip) -> u64 {
    let port = u64::from(vip.port) << 8 | u64::from(vip.protocol);
    hash::mix(hash::address(0, vip.address) ^ if balancer.options.service.is_some() { 0 } else { port })
}
