//! Determines which ring slots are unsettled, and which backends each of them names.
//!
//! A TCP slot is unsettled once it moves or a node bypasses its owner. Balancers then ask every backend in use for its connections, so
//! the slot's list only says whom to ask first. Its last entry is different: that backend has the connections from the time when the
//! slot was settled, which have no records. The slot settles at its deadline. For a Service, all other backends must also report it idle.
//!
//! For UDP, the one previous backend keeps the whole slot, also for new sessions, until its drain ends in the same way.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use sluice_plan::substitute;
use sluice_policy::{Balancer, Draining, Tunnel};

use super::drains::{
    Drain, LiveBackends, MAX_PREVIOUS, MAX_REPORT_AGE, OPEN_ENDED, Previous, draining_backends,
};
use super::ring::Ring;
use super::vip::Vip;

/// A Service's UDP slot waits this long for a fresh report of its sessions. One that begins after the report moves with the slot.
const REPORT_WAIT: Duration = Duration::from_millis(500);
/// It waits this long for a silent backend. A node that was cut off reports the others as silent for less time after its return.
const SILENCE_WAIT: Duration = Duration::from_secs(3);

/// The drain rules for one VIP at a given time.
pub(crate) struct DrainRules<'a> {
    balancer: &'a Balancer,
    before: &'a Ring,
    after: &'a Ring,
    drains: &'a [Drain],
    unhealthy: &'a BTreeSet<IpAddr>,
    live: &'a LiveBackends,
    is_udp: bool,
    /// The backends that may have connections, and may keep them.
    holders: BTreeSet<IpAddr>,
    /// The nodes of a Service that have no weight. They take connections while the other backends fail, without the leader's knowledge.
    spares: Vec<IpAddr>,
    /// Drains outlast their deadline in the slots that are not idle.
    waits_until_idle: bool,
    timeout: Duration,
    now: i64,
}

impl<'a> DrainRules<'a> {
    /// `drains` belong to the ring `before`.
    pub fn new(
        balancer: &'a Balancer,
        vip: Vip,
        [before, after]: [&'a Ring; 2],
        drains: &'a [Drain],
        (unhealthy, live): (&'a BTreeSet<IpAddr>, &'a LiveBackends),
        now: i64,
    ) -> DrainRules<'a> {
        let (is_udp, is_service) = (vip.is_udp(), balancer.options.service.is_some());
        let Draining { tcp, udp } = balancer.options.draining;
        let udp = if is_service { udp.min(SILENCE_WAIT) } else { udp };
        let timeout = if is_udp { udp } else { tcp };
        let mut holders = draining_backends(drains);
        holders.extend(before.backends());
        // A draining UDP slot also sends new flows to the old backend, so that backend must be known to serve them.
        let is_listed = |address: IpAddr| balancer.backends.iter().any(|backend| backend.address == address);
        holders.retain(|backend| match (is_udp, is_service) {
            (false, _) => !unhealthy.contains(backend) || live.disputed.contains(backend),
            (true, true) => live.serving.contains(backend),
            (true, false) => {
                !unhealthy.contains(backend) && (balancer.health_check.is_some() || is_listed(*backend))
            }
        });
        let spares = balancer.backends_of(vip.address).filter(|backend| backend.weight == 0);
        let spares = spares.map(|spare| spare.address).filter(|spare| live.serving.contains(spare)).collect();
        let waits_until_idle = is_service && !timeout.is_zero();
        DrainRules {
            balancer,
            before,
            after,
            drains,
            unhealthy,
            live,
            is_udp,
            holders,
            spares,
            waits_until_idle,
            timeout,
            now,
        }
    }

    /// Returns the drains of the ring `after`.
    pub fn next(&self) -> Vec<Drain> {
        if self.after.is_empty() || self.balancer.options.tunnel == Tunnel::None {
            return Vec::new();
        }
        if self.before.is_empty() {
            return self.after_empty_ring();
        }
        if self.is_unchanged() {
            return self.drains.to_vec();
        }
        let mut groups = BTreeMap::<Vec<Previous>, Vec<u32>>::new();
        for (slot, list) in (0..).zip(Drain::by_slot(self.drains, self.before.len(), self.after.len())) {
            let owners =
                self.before.owner(slot as usize % self.before.len()).zip(self.after.owner(slot as usize));
            let Some((former, owner)) = owners else { continue };
            if list.is_some() || former != owner || self.live.bypassed.contains(&owner) {
                let rule = if self.is_udp { Self::udp } else { Self::tcp };
                groups
                    .entry(rule(self, slot, former, owner, list.unwrap_or_default()))
                    .or_default()
                    .push(slot);
            }
        }
        groups.remove(&Vec::new());
        let mut drains: Vec<Drain> =
            groups.into_iter().map(|(previous, slots)| Drain { previous, slots }).collect();
        if !self.is_udp {
            drains.extend(self.departed(&drains));
        }
        drains
    }

    /// While a Service's ring is empty, each node hands new connections to its own kube-proxy. Any of them may therefore hold some.
    fn after_empty_ring(&self) -> Vec<Drain> {
        if self.is_udp || !self.waits_until_idle || self.live.serving.len() < 2 {
            return Vec::new();
        }
        let mut owned = BTreeMap::<IpAddr, Vec<u32>>::new();
        for (slot, owner) in (0..).zip(self.after.owners().flatten()) {
            owned.entry(owner).or_default().push(slot);
        }
        owned
            .into_iter()
            .map(|(owner, slots)| Drain { previous: vec![self.starting(owner)], slots })
            .collect()
    }

    /// Most plans change nothing here, and this check is much cheaper than the rules.
    fn is_unchanged(&self) -> bool {
        let is_running = |entry: &Previous| {
            self.now < entry.deadline
                && entry.deadline <= self.after_now(self.timeout)
                && self.holders.contains(&entry.backend)
        };
        self.before == self.after
            && !self.after.backends().iter().any(|backend| self.live.bypassed.contains(backend))
            && self.drains.iter().flat_map(|drain| &drain.previous).all(is_running)
    }

    /// The owner of a draining slot has received no flows, even if that drain ends now. Those of a failed backend are on its substitute.
    fn udp(&self, slot: u32, former: IpAddr, owner: IpAddr, list: &[Previous]) -> Vec<Previous> {
        let entry = list.first().map_or_else(|| self.starting(former), |entry| self.updated(*entry));
        let has_failed = self.unhealthy.contains(&entry.backend)
            || (self.live.silent.contains(&entry.backend) && entry.deadline <= self.now);
        let entry = if has_failed && self.waits_until_idle {
            self.substitute(slot, entry.backend).map(|backend| self.starting(backend))
        } else {
            Some(entry)
        };
        entry.into_iter().filter(|entry| entry.backend != owner && self.lasts(entry, slot)).collect()
    }

    fn tcp(&self, slot: u32, former: IpAddr, owner: IpAddr, list: &[Previous]) -> Vec<Previous> {
        let (bypassed, unhealthy) = (&self.live.bypassed, self.unhealthy);
        let substitute = |of| self.substitute(slot, of).unwrap_or(owner);
        let has_failed = bypassed.contains(&former) || unhealthy.contains(&former);
        let new = [
            bypassed.contains(&owner).then(|| Previous { backend: substitute(owner), deadline: OPEN_ENDED }),
            (former != owner).then(|| self.starting(former)),
            (former != owner && has_failed).then(|| self.starting(substitute(former))),
        ];
        let mut entries = Vec::<Previous>::new();
        for entry in new.into_iter().flatten().chain(list.iter().map(|entry| self.updated(*entry))) {
            match entries.iter_mut().find(|known| known.backend == entry.backend) {
                Some(known) => known.deadline = known.deadline.max(entry.deadline),
                None => entries.push(entry),
            }
        }
        let deadline = entries.iter().map(|entry| entry.deadline).max().unwrap_or(self.now);
        let mut others = self.holders.iter().chain(&self.spares).filter(|other| **other != owner);
        if deadline <= self.now && !others.any(|other| self.is_busy(*other, slot)) {
            return Vec::new();
        }
        entries.retain(|entry| entry.backend != owner && self.lasts(entry, slot));
        let oldest = list.last().map_or(former, |entry| entry.backend);
        let last = entries.extract_if(.., |entry| entry.backend == oldest).next();
        if entries.len() >= MAX_PREVIOUS {
            entries[1..].sort_by_key(|entry| self.live.idle.contains(entry.backend, slot, false));
            entries.truncate(MAX_PREVIOUS - 1);
        }
        entries.push(last.unwrap_or(Previous { backend: owner, deadline }));
        entries
    }

    /// Returns a drain without slots for each backend that has left the ring and may have a connection in an `unsettled` slot.
    fn departed(&self, unsettled: &[Drain]) -> Vec<Drain> {
        let known =
            self.drains.iter().filter(|drain| drain.slots.is_empty()).flat_map(|drain| &drain.previous);
        let entries = known
            .map(|entry| self.updated(*entry))
            .chain(self.before.backends().iter().map(|one| self.starting(*one)));
        entries
            .filter(|entry| self.after.backends().binary_search(&entry.backend).is_err())
            .filter(|entry| {
                unsettled.iter().flat_map(|drain| &drain.slots).any(|slot| self.lasts(entry, *slot))
            })
            .map(|entry| Drain { previous: vec![entry], slots: Vec::new() })
            .collect()
    }

    /// Returns the backend to which the nodes have most likely given the new connections of a failed one.
    fn substitute(&self, slot: u32, failed: IpAddr) -> Option<IpAddr> {
        let others = self
            .before
            .backends()
            .iter()
            .copied()
            .filter(|other| *other != failed && !self.unhealthy.contains(other));
        substitute(slot % self.before.len() as u32, others)
    }

    fn starting(&self, backend: IpAddr) -> Previous {
        let is_brief = self.is_udp && self.waits_until_idle && !self.live.silent.contains(&backend);
        Previous { backend, deadline: self.after_now(if is_brief { REPORT_WAIT } else { self.timeout }) }
    }

    /// Applies a shortened timeout, and starts the time after a detour. A Service then only waits for fresh reports.
    fn updated(&self, entry: Previous) -> Previous {
        let limit =
            if entry.deadline == OPEN_ENDED && self.waits_until_idle { MAX_REPORT_AGE } else { self.timeout };
        Previous { deadline: entry.deadline.min(self.after_now(limit.min(self.timeout))), ..entry }
    }

    fn lasts(&self, entry: &Previous, slot: u32) -> bool {
        self.holders.contains(&entry.backend)
            && (self.now < entry.deadline || self.is_busy(entry.backend, slot))
    }

    fn is_busy(&self, backend: IpAddr, slot: u32) -> bool {
        self.waits_until_idle && !self.live.idle.contains(backend, slot, self.is_udp)
    }

    fn after_now(&self, time: Duration) -> i64 {
        self.now.saturating_add(i64::try_from(time.as_millis()).unwrap_or(i64::MAX))
    }
}
