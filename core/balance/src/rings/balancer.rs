//! The rings of a whole balancer.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use sluice_policy::Balancer;

use super::drain_rules::DrainRules;
use super::drains::{Drains, IdleSlots, StandbySets, draining_backends};
use super::hash;
use super::rebalance::{Weighted, repair, repair_draining};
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
    let ring = |vip: Vip| {
        (
            vip,
            repair(
                previous.get(&vip),
                seed(balancer, vip),
                &weighted(balancer, vip),
                unhealthy,
                balancer.slots,
            ),
        )
    };
    vips(balancer).map(ring).collect()
}

/// Repairs every ring of a balancer, starts draining the slots that move, and ends the drains that are over.
/// `now` is in Unix milliseconds.
pub fn advance(
    rings: &Rings,
    drains: &Drains,
    balancer: &Balancer,
    unhealthy: &BTreeSet<IpAddr>,
    idle: &IdleSlots,
    now: i64,
) -> (Rings, Drains) {
    let (mut next_rings, mut next_drains) = (Rings::new(), Drains::new());
    for vip in vips(balancer) {
        let (before, backends) = (rings.get(&vip), weighted(balancer, vip));
        let rules = DrainRules::new(balancer, vip, &backends, unhealthy, idle, now);
        let drains = drains.get(&vip).map_or(&[][..], Vec::as_slice);
        let remaining = rules.prune(drains);
        let ring =
            repair_draining(before, &remaining, seed(balancer, vip), &backends, unhealthy, balancer.slots);
        let drains = match before {
            Some(before) if *before == ring && remaining == drains => remaining,
            Some(before) => rules.follow(before, &ring, &remaining),
            None => Vec::new(),
        };
        if !drains.is_empty() {
            next_drains.insert(vip, drains);
        }
        next_rings.insert(vip, ring);
    }
    (next_rings, next_drains)
}

/// Lets the standbys of a Service's `recovered` backends drain, so that their connections outlast the nodes' own detours.
pub fn drain_standbys(
    rings: &Rings,
    drains: &mut Drains,
    balancer: &Balancer,
    recovered: &StandbySets,
    now: i64,
) {
    let (unhealthy, idle) = Default::default();
    for (vip, ring) in rings.iter().filter(|(vip, _)| !recovered.is_empty() && !vip.is_udp()) {
        let rules = DrainRules::new(balancer, *vip, &[], &unhealthy, &idle, now);
        let extended = rules.with_standbys(ring, &drains.remove(vip).unwrap_or_default(), recovered);
        drains.extend((!extended.is_empty()).then_some((*vip, extended)));
    }
}

/// Lets the standbys of a Service's `silent` backends drain, in the slots that have moved since `before`.
pub fn drain_stand_ins(
    [before, after]: [&Rings; 2],
    drains: &mut Drains,
    balancer: &Balancer,
    silent: &BTreeSet<IpAddr>,
    now: i64,
) {
    let (unhealthy, idle) = Default::default();
    for (vip, drains) in drains.iter_mut().filter(|(vip, _)| !silent.is_empty() && !vip.is_udp()) {
        if let Some((before, after)) = before.get(vip).filter(|ring| !ring.is_empty()).zip(after.get(vip)) {
            *drains = DrainRules::new(balancer, *vip, &[], &unhealthy, &idle, now)
                .with_stand_ins(before, after, drains, silent);
        }
    }
}

/// Returns the backends that may have connections: those that own a slot and those that are draining.
pub fn held_backends(rings: &Rings, drains: &Drains) -> BTreeSet<IpAddr> {
    let mut held = draining_backends(drains.values().flatten());
    held.extend(rings.values().flat_map(Ring::backends));
    held
}

fn weighted(balancer: &Balancer, vip: Vip) -> Vec<Weighted> {
    balancer.backends_of(vip.address).map(|backend| (backend.address, backend.weight)).collect()
}

/// The ports of a Service have one seed. Their rings are then equal, and a node stores only one.
fn seed(balancer: &Balancer, vip: Vip) -> u64 {
    let port = u64::from(vip.port) << 8 | u64::from(vip.protocol);
    hash::mix(hash::address(0, vip.address) ^ if balancer.options.service.is_some() { 0 } else { port })
}
