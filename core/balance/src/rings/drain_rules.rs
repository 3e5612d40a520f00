//! Determines which previous backends a ring slot keeps.
//!
//! For TCP, the eBPF program asks the current backend and then each previous one except the last whether it has a connection. The
//! last takes all other packets. Only backends that were asked have recorded their connections, so the last entry must stay last.
//!
//! The deadline ends a TCP drain. For a Service, the previous backend must also have reported that it has no connection in the slot.
//!
//! For UDP, the one previous backend keeps the whole slot until its drain ends in the same way.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use sluice_plan::standby;
use sluice_policy::{Balancer, Tunnel};

use super::drains::{Drain, IdleSlots, MAX_PREVIOUS, Previous, StandbySets, draining_backends};
use super::rebalance::Weighted;
use super::ring::Ring;
use super::vip::Vip;

/// The drain rules for one VIP at a given time.
pub(crate) struct DrainRules<'a> {
    is_udp: bool,
    unhealthy: &'a BTreeSet<IpAddr>,
    /// If set, only these backends may drain.
    eligible: Option<BTreeSet<IpAddr>>,
    /// If set, drains outlast their deadline in the slots that are not idle.
    idle: Option<&'a IdleSlots>,
    now: i64,
    /// The deadline of a drain that starts now.
    deadline: i64,
}

impl<'a> DrainRules<'a> {
    pub fn new(
        balancer: &Balancer,
        vip: Vip,
        backends: &[Weighted],
        unhealthy: &'a BTreeSet<IpAddr>,
        idle: &'a IdleSlots,
        now: i64,
    ) -> DrainRules<'a> {
        let (draining, is_service) = (balancer.options.draining, balancer.options.service.is_some());
        let timeout = match balancer.options.tunnel {
            Tunnel::None => Duration::ZERO,
            _ if vip.is_udp() => draining.udp,
            _ => draining.tcp,
        };
        let idle = (is_service && !timeout.is_zero()).then_some(idle);
        // A draining UDP slot also sends new flows to the old backend, so that backend must be known to serve them.
        let eligible = (vip.is_udp() && (is_service || balancer.health_check.is_none())).then(|| {
            let serving = backends.iter().filter(|(_, weight)| !is_service || *weight > 0);
            serving.map(|(address, _)| *address).collect()
        });
        let deadline = now.saturating_add(i64::try_from(timeout.as_millis()).unwrap_or(i64::MAX));
        DrainRules { is_udp: vip.is_udp(), unhealthy, eligible, idle, now, deadline }
    }

    /// Removes the entries that have ended, and applies a shortened timeout to the others. A list may become empty.
    pub fn prune(&self, drains: &[Drain]) -> Vec<Drain> {
        let prune = |drain: &Drain| {
            let remaining = |slot: u32| -> Vec<Previous> {
                drain
                    .previous
                    .iter()
                    .filter_map(|entry| self.entry(entry.backend, entry.deadline, slot))
                    .collect()
            };
            if self.idle.is_none() || drain.previous.iter().all(|entry| entry.deadline > self.now) {
                return vec![Drain { previous: remaining(0), slots: drain.slots.clone() }];
            }
            let mut groups = BTreeMap::<Vec<Previous>, Vec<u32>>::new();
            drain.slots.iter().for_each(|&slot| groups.entry(remaining(slot)).or_default().push(slot));
            groups.into_iter().map(|(previous, slots)| Drain { previous, slots }).collect()
        };
        drains.iter().flat_map(prune).collect()
    }

    /// Returns the drains of `after`, given the pruned drains of `before`.
    pub fn follow(&self, before: &Ring, after: &Ring, drains: &[Drain]) -> Vec<Drain> {
        if before.is_empty() {
            return Vec::new();
        }
        let mut groups = BTreeMap::<Vec<Previous>, Vec<u32>>::new();
        for (slot, list) in Drain::by_slot(drains, before.len(), after.len()).into_iter().enumerate() {
            let Some(current) = after.owner(slot) else { continue };
            let left = before.owner(slot % before.len()).and_then(|owner| self.stand_in(owner, before, slot));
            let left = left.filter(|backend| *backend != current);
            let left = left.and_then(|backend| self.entry(backend, self.deadline, slot as u32));
            let previous = if self.is_udp {
                udp(current, left, list)
            } else {
                tcp(current, left, list.unwrap_or_default())
            };
            if !previous.is_empty() {
                groups.entry(previous).or_default().push(slot as u32);
            }
        }
        groups.into_iter().map(|(previous, slots)| Drain { previous, slots }).collect()
    }

    /// Adds the standbys to each TCP slot that a bypassed backend owns or drains, while the slot's list has room.
    pub fn with_standbys(&self, ring: &Ring, drains: &[Drain], bypassed: &StandbySets) -> Vec<Drain> {
        let mut in_use = draining_backends(drains);
        in_use.extend(ring.backends());
        let extended = |slot: u32, planned: &[Previous]| {
            let owner = ring.owner(slot as usize)?;
            let mut list = if planned.is_empty() {
                vec![self.entry(owner, self.deadline, slot)?]
            } else {
                planned.to_vec()
            };
            let chain = planned.iter().map(|entry| entry.backend).chain([owner]);
            let standbys =
                chain.filter_map(|backend| bypassed.get_key_value(&backend)).flat_map(|(backend, sets)| {
                    let sets = sets.iter().map(Vec::as_slice).chain(sets.is_empty().then(|| ring.backends()));
                    sets.filter_map(move |set| {
                        standby(slot, set.iter().copied().filter(|other| other != backend))
                    })
                });
            let mut has_grown = false;
            for standby in standbys.filter(|standby| *standby != owner && in_use.contains(standby)) {
                if list.len() < MAX_PREVIOUS && list.iter().all(|entry| entry.backend != standby) {
                    (list, has_grown) = (tcp(owner, self.entry(standby, self.deadline, slot), &list), true);
                }
            }
            has_grown.then_some(list)
        };
        let mut groups = BTreeMap::<Vec<Previous>, Vec<u32>>::new();
        for (slot, list) in (0..).zip(Drain::by_slot(drains, ring.len(), ring.len())) {
            let list = list.unwrap_or_default();
            groups.entry(extended(slot, list).unwrap_or_else(|| list.to_vec())).or_default().push(slot);
        }
        groups.remove(&Vec::new());
        groups.into_iter().map(|(previous, slots)| Drain { previous, slots }).collect()
    }

    /// Adds the standby to each TCP slot that has left a `silent` backend. Nodes gave it the slot's new connections meanwhile.
    pub fn with_stand_ins(
        &self,
        before: &Ring,
        after: &Ring,
        drains: &[Drain],
        silent: &BTreeSet<IpAddr>,
    ) -> Vec<Drain> {
        let extended = |slot: usize, list: &[Previous]| {
            let owner = before.owner(slot % before.len()).filter(|owner| silent.contains(owner))?;
            let current = after.owner(slot).filter(|current| *current != owner && !list.is_empty())?;
            let alive = before.backends().iter().copied().filter(|backend| !silent.contains(backend));
            let standby = standby((slot % before.len()) as u32, alive)?;
            let is_missing = standby != current && list.iter().all(|entry| entry.backend != standby);
            is_missing.then(|| tcp(current, self.entry(standby, self.deadline, slot as u32), list))
        };
        let mut groups = BTreeMap::<Vec<Previous>, Vec<u32>>::new();
        for (slot, list) in Drain::by_slot(drains, after.len(), after.len()).into_iter().enumerate() {
            let list = list.unwrap_or_default();
            groups
                .entry(extended(slot, list).unwrap_or_else(|| list.to_vec()))
                .or_default()
                .push(slot as u32);
        }
        groups.remove(&Vec::new());
        groups.into_iter().map(|(previous, slots)| Drain { previous, slots }).collect()
    }

    /// Returns the backend that has a slot's connections. Nodes may have replaced the dead owner of a Service's slot by themselves.
    fn stand_in(&self, owner: IpAddr, ring: &Ring, slot: usize) -> Option<IpAddr> {
        if self.idle.is_none() || !self.unhealthy.contains(&owner) {
            return Some(owner);
        }
        let alive = ring.backends().iter().copied().filter(|backend| !self.unhealthy.contains(backend));
        standby((slot % ring.len()) as u32, alive)
    }

    /// Returns `None` if the backend may not drain the slot, or if its drain is over.
    fn entry(&self, backend: IpAddr, deadline: i64, slot: u32) -> Option<Previous> {
        let is_busy = |idle: &IdleSlots| !idle.contains(backend, slot, self.is_udp);
        let deadline = deadline.min(self.deadline);
        let is_eligible = self.eligible.as_ref().is_none_or(|eligible| eligible.contains(&backend));
        ((deadline > self.now || self.idle.is_some_and(is_busy))
            && is_eligible
            && !self.unhealthy.contains(&backend))
        .then_some(Previous { backend, deadline })
    }
}

/// Returns the next list of a UDP slot. `left` is the backend that has just lost the slot.
fn udp(current: IpAddr, left: Option<Previous>, list: Option<&[Previous]>) -> Vec<Previous> {
    // The owner of a draining slot has received no flows, even if that drain ends now.
    let previous = list.map_or(left, |list| list.first().copied());
    previous.filter(|entry| entry.backend != current).into_iter().collect()
}

/// Returns the next list of a TCP slot. `left` is the backend that has just lost the slot.
fn tcp(current: IpAddr, left: Option<Previous>, list: &[Previous]) -> Vec<Previous> {
    let mut asked: Vec<Previous> = left.into_iter().chain(list.iter().copied()).collect();
    let Some(mut last) = asked.pop() else { return asked };
    asked.retain(|entry| {
        if entry.backend == last.backend {
            last.deadline = last.deadline.max(entry.deadline);
        }
        entry.backend != last.backend && entry.backend != current
    });
    asked.truncate(MAX_PREVIOUS - 1);
    if last.backend == current {
        // The current backend has unrecorded connections, which would reach another backend if this entry ended first.
        let Some(newest) = asked.iter().map(|entry| entry.deadline).max() else { return asked };
        last.deadline = newest;
    }
    asked.push(last);
    asked
}
