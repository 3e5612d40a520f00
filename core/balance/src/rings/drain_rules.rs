//! Determines which ring slots are unsettled, and which backends each of them names.
//!
//! A slot is unsettled once it moves. Balancers then ask the backends for its flows, so the slot's list only says whom to ask first.
//! Its last entry owned the slot when it was last settled, and takes the TCP segments that no backend claims.
//!
//! A drain ends at its deadline. That of a Service lasts until even an idle flow must have sent a packet, and then while any backend
//! reports strays.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use sluice_abi::strays::{TCP_LIFETIME, UDP_LIFETIME};
use sluice_plan::substitute;
use sluice_policy::{Balancer, Draining, Tunnel};

use super::drains::{Drain, LiveBackends, MAX_PREVIOUS, OPEN_ENDED, Previous, draining_backends};
use super::ring::Ring;
use super::unsearchable::held_by;
use super::vip::Vip;

/// The drain rules for one VIP at a given time.
pub(crate) struct DrainRules<'a> {
    balancer: &'a Balancer,
    before: &'a Ring,
    after: &'a Ring,
    drains: &'a [Drain],
    unhealthy: &'a BTreeSet<IpAddr>,
    live: &'a LiveBackends,
    vip: Vip,
    /// The backends that may have flows, and may keep them.
    holders: BTreeSet<IpAddr>,
    /// The nodes of a Service that have no weight. They take connections while the other backends fail, without the leader's knowledge.
    spares: Vec<IpAddr>,
    /// Drains outlast their deadline while a backend has strays.
    waits_for_strays: bool,
    /// The nodes find the flows of their detours without the leader.
    has_pongs: bool,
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
        let is_service = balancer.options.service.is_some();
        let timeout = timeout(balancer, vip);
        let mut holders = draining_backends(drains);
        holders.extend(before.backends());
        // New UDP flows pass a draining backend too, and no reset ends its claims. It must therefore be known to serve.
        let is_listed = |address: IpAddr| balancer.backends.iter().any(|backend| backend.address == address);
        holders.retain(|backend| match (vip.is_udp(), is_service) {
            (false, _) => !unhealthy.contains(backend) || live.disputed.contains(backend),
            (true, true) => live.serving.contains(backend),
            (true, false) => {
                !unhealthy.contains(backend) && (balancer.health_check.is_some() || is_listed(*backend))
            }
        });
        let spares = balancer.backends_of(vip.address).filter(|backend| backend.weight == 0);
        let spares = spares.map(|spare| spare.address).filter(|spare| live.serving.contains(spare)).collect();
        DrainRules {
            balancer,
            before,
            after,
            drains,
            unhealthy,
            live,
            vip,
            holders,
            spares,
            waits_for_strays: is_service && !timeout.is_zero(),
            has_pongs: live.unsearchable.has_pongs(balancer),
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
            if list.is_some() || former != owner || self.is_bypassed(owner) {
                let rule = if self.is_held() { Self::held } else { Self::searched };
                groups
                    .entry(rule(self, slot, former, owner, list.unwrap_or_default()))
                    .or_default()
                    .push(slot);
            }
        }
        groups.remove(&Vec::new());
        let mut drains: Vec<Drain> =
            groups.into_iter().map(|(previous, slots)| Drain { previous, slots }).collect();
        if !self.is_held() {
            drains.extend(self.departed(&drains));
        }
        drains
    }

    /// While a Service's ring is empty, each node hands new connections to its own kube-proxy. Any of them may therefore hold some.
    fn after_empty_ring(&self) -> Vec<Drain> {
        if self.has_pongs || self.is_held() || !self.waits_for_strays || self.live.serving.len() < 2 {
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
            && !self.after.backends().iter().any(|backend| self.is_bypassed(*backend))
            && self.drains.iter().flat_map(|drain| &drain.previous).all(is_running)
    }

    fn is_held(&self) -> bool {
        self.vip.is_udp() && self.live.unsearchable.holds_udp_slots()
    }

    fn is_bypassed(&self, backend: IpAddr) -> bool {
        !self.has_pongs && self.live.bypassed.contains(&backend)
    }

    fn held(&self, _: u32, former: IpAddr, owner: IpAddr, list: &[Previous]) -> Vec<Previous> {
        let running = list.first().map(|entry| self.updated(*entry));
        held_by(owner, running, self.starting(former)).into_iter().filter(|entry| self.lasts(entry)).collect()
    }

    fn searched(&self, slot: u32, former: IpAddr, owner: IpAddr, list: &[Previous]) -> Vec<Previous> {
        let substitute = |of| self.substitute(slot, of).unwrap_or(owner);
        let has_failed = self.is_bypassed(former) || (!self.has_pongs && self.unhealthy.contains(&former));
        let new = [
            self.is_bypassed(owner).then(|| Previous { backend: substitute(owner), deadline: OPEN_ENDED }),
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
        if deadline <= self.now && !others.any(|other| self.may_have_strays(*other)) {
            return Vec::new();
        }
        entries.retain(|entry| entry.backend != owner && self.lasts(entry));
        if entries.is_empty() && self.has_pongs {
            return entries;
        }
        let oldest = list.last().map_or(former, |entry| entry.backend);
        let last = entries.extract_if(.., |entry| entry.backend == oldest).next();
        if entries.len() >= MAX_PREVIOUS {
            entries.truncate(MAX_PREVIOUS - 1);
        }
        entries.push(last.unwrap_or(Previous { backend: owner, deadline }));
        entries
    }

    /// Returns a drain without slots for each backend that has left the ring and may have a flow in an `unsettled` slot.
    fn departed(&self, unsettled: &[Drain]) -> Vec<Drain> {
        let known =
            self.drains.iter().filter(|drain| drain.slots.is_empty()).flat_map(|drain| &drain.previous);
        let entries = known
            .map(|entry| self.updated(*entry))
            .chain(self.before.backends().iter().map(|one| self.starting(*one)));
        entries
            .filter(|entry| self.after.backends().binary_search(&entry.backend).is_err())
            .filter(|entry| !unsettled.is_empty() && self.lasts(entry))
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
        self.updated(Previous { backend, deadline: OPEN_ENDED })
    }

    /// Applies a shortened timeout, and starts the time of an open-ended entry.
    fn updated(&self, entry: Previous) -> Previous {
        if self.waits_for_strays && self.live.unsearchable.has_old_agent {
            return Previous { deadline: OPEN_ENDED, ..entry };
        }
        Previous { deadline: entry.deadline.min(self.after_now(self.timeout)), ..entry }
    }

    fn lasts(&self, entry: &Previous) -> bool {
        self.holders.contains(&entry.backend)
            && (self.now < entry.deadline || self.may_have_strays(entry.backend))
    }

    fn may_have_strays(&self, backend: IpAddr) -> bool {
        self.waits_for_strays && !self.live.without_strays.contains(&(backend, self.vip.protocol))
    }

    fn after_now(&self, time: Duration) -> i64 {
        self.now.saturating_add(i64::try_from(time.as_millis()).unwrap_or(i64::MAX))
    }
}

/// A backend notices a stray only by its next packet, so a Service's drain lasts at least as long as a flow may be idle.
fn timeout(balancer: &Balancer, vip: Vip) -> Duration {
    let Draining { tcp, udp } = balancer.options.draining;
    let (timeout, lifetime) = if vip.is_udp() { (udp, UDP_LIFETIME) } else { (tcp, TCP_LIFETIME) };
    if balancer.options.service.is_none() || timeout.is_zero() {
        return timeout;
    }
    timeout.max(Duration::from_secs(lifetime.into()))
}
