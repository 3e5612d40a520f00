//! Determines which ring slots are unsettled, and which backends each of them names.
//!
//! A slot is unsettled once it moves. Balancers then ask the backends for its flows, so the slot's list only names the backends to ask first.
//! Its last entry owned the slot when it was last settled, and takes the TCP segments that no backend claims.
//!
//! A drain ends at its deadline. One that [follows its flows](follows_flows) lasts until even an idle flow must have sent a packet, and
//! then while any backend reports strays.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use sluice_abi::strays::{TCP_LIFETIME, UDP_LIFETIME};
use sluice_plan::substitute;
use sluice_policy::{Balancer, Draining, Tunnel};

use super::drains::{Drain, LiveBackends, MAX_PREVIOUS, OPEN_ENDED, Previous, draining_backends};
use super::ring::Ring;
use super::vip::Vip;

/// Two consecutive versions of a ring.
pub(crate) struct RingChange<'a> {
    pub before: &'a Ring,
    /// The drains of the ring `before`.
    pub drains: &'a [Drain],
    pub after: &'a Ring,
}

/// The drain rules of a VIP at a given time.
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
    pub fn new(
        balancer: &'a Balancer,
        vip: Vip,
        change: RingChange<'a>,
        unhealthy: &'a BTreeSet<IpAddr>,
        live: &'a LiveBackends,
        now: i64,
    ) -> DrainRules<'a> {
        let RingChange { before, drains, after } = change;
        let is_service = balancer.options.service.is_some();
        let waits_for_strays = follows_flows(balancer, vip, live.has_agentless_backend);
        let timeout = if waits_for_strays {
            stated_timeout(balancer.options.draining, vip).max(idle_time(balancer, vip))
        } else {
            stated_timeout(balancer.options.draining, vip)
        };
        let mut holders = draining_backends(drains);
        holders.extend(before.backends());
        // New UDP flows pass a draining backend too, and no reset ends its claims. It must therefore be known to serve.
        let is_listed = |address: IpAddr| balancer.backends.iter().any(|backend| backend.address == address);
        holders.retain(|backend| {
            if !vip.is_udp() {
                !unhealthy.contains(backend) || live.disputed.contains(backend)
            } else if is_service {
                live.serving.contains(backend)
            } else {
                !unhealthy.contains(backend) && (balancer.is_checked() || is_listed(*backend))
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
            waits_for_strays,
            has_pongs: is_service && balancer.health_check.is_none(),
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
        let mut slots_by_list = BTreeMap::<Vec<Previous>, Vec<u32>>::new();
        for (slot, list) in (0..).zip(Drain::by_slot(self.drains, self.before.len(), self.after.len())) {
            let next_list = self.next_list(slot, list);
            if !next_list.is_empty() {
                slots_by_list.entry(next_list).or_default().push(slot);
            }
        }
        let mut drains: Vec<Drain> =
            slots_by_list.into_iter().map(|(previous, slots)| Drain { previous, slots }).collect();
        if !self.is_held() {
            drains.extend(self.slotless_drains(&drains));
        }
        drains
    }

    /// Returns a slot's previous backends in the ring `after`, given its `list` in the ring `before`. A settled slot has none.
    fn next_list(&self, slot: u32, list: Option<&[Previous]>) -> Vec<Previous> {
        let former_owner = self.before.owner(slot as usize % self.before.len());
        let (Some(former_owner), Some(owner)) = (former_owner, self.after.owner(slot as usize)) else {
            return Vec::new();
        };
        let stays_settled = list.is_none() && former_owner == owner && !self.is_bypassed(owner);
        if stays_settled {
            return Vec::new();
        }
        let list = list.unwrap_or_default();
        if self.is_held() {
            self.held_list(former_owner, owner, list)
        } else {
            self.list_for_search(slot, former_owner, owner, list)
        }
    }

    /// Returns the drains of a ring that was empty, which unsettle all of its slots or none.
    ///
    /// While a Service's ring is empty, each node hands new connections to its own kube-proxy. Any of them may therefore hold some.
    fn after_empty_ring(&self) -> Vec<Drain> {
        let has_several_nodes = self.live.serving.len() > 1;
        if self.has_pongs || self.is_held() || !self.waits_for_strays || !has_several_nodes {
            return Vec::new();
        }
        let mut owned = BTreeMap::<IpAddr, Vec<u32>>::new();
        for (slot, owner) in (0..).zip(self.after.owners().flatten()) {
            owned.entry(owner).or_default().push(slot);
        }
        owned
            .into_iter()
            .map(|(owner, slots)| Drain { previous: vec![self.new_entry(owner)], slots })
            .collect()
    }

    /// Whether all drains stay as they are. That is true for most plans, and much cheaper to check than to apply the rules.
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

    /// Whether a draining slot stays with its previous backend as a whole, because no search would find its UDP sessions.
    fn is_held(&self) -> bool {
        self.vip.is_udp() && self.live.has_agentless_backend
    }

    /// Whether some node routes around the backend, and the other nodes learn that only from the plan.
    fn is_bypassed(&self, backend: IpAddr) -> bool {
        !self.has_pongs && self.live.bypassed.contains(&backend)
    }

    /// Returns the list of a [held](Self::is_held) slot, which names at most one backend.
    fn held_list(&self, former_owner: IpAddr, owner: IpAddr, list: &[Previous]) -> Vec<Previous> {
        let running = list.first().map(|entry| self.with_current_deadline(*entry));
        held_by(owner, running, self.new_entry(former_owner))
            .into_iter()
            .filter(|entry| self.is_draining(entry))
            .collect()
    }

    /// Returns the previous backends of a slot whose flows the balancers search for. An empty list settles the slot.
    fn list_for_search(
        &self,
        slot: u32,
        former_owner: IpAddr,
        owner: IpAddr,
        list: &[Previous],
    ) -> Vec<Previous> {
        let mut entries = self.possible_holders(slot, former_owner, owner, list);
        let latest_deadline = entries.iter().map(|entry| entry.deadline).max().unwrap_or(self.now);
        let has_expired = latest_deadline <= self.now;
        if has_expired && !self.may_have_strays_beside(owner) {
            return Vec::new();
        }

        entries.retain(|entry| entry.backend != owner && self.is_draining(entry));
        // No backend is left to name, and the nodes learn of any other strays from the pongs.
        if entries.is_empty() && self.has_pongs {
            return Vec::new();
        }

        // The list ends with the backend that owned the slot when it was last settled. If that no longer drains, the present owner
        // takes its place, which keeps the slot unsettled.
        let settled_owner = list.last().map_or(former_owner, |entry| entry.backend);
        let settled_entry = entries.extract_if(.., |entry| entry.backend == settled_owner).next();
        let last_entry = settled_entry.unwrap_or(Previous { backend: owner, deadline: latest_deadline });
        entries.truncate(MAX_PREVIOUS - 1);
        entries.push(last_entry);
        entries
    }

    /// Whether any other backend than `owner` may have flows outside its own slots.
    fn may_have_strays_beside(&self, owner: IpAddr) -> bool {
        let mut others = self.holders.iter().chain(&self.spares).filter(|other| **other != owner);
        others.any(|other| self.may_have_strays(*other))
    }

    /// Returns each backend that may have flows in the slot once, the newest first.
    fn possible_holders(
        &self,
        slot: u32,
        former_owner: IpAddr,
        owner: IpAddr,
        list: &[Previous],
    ) -> Vec<Previous> {
        let substitute_of = |backend| self.substitute(slot, backend).unwrap_or(owner);
        let mut entries = Vec::<Previous>::new();
        let mut add =
            |entry: Previous| match entries.iter_mut().find(|listed| listed.backend == entry.backend) {
                Some(listed) => listed.deadline = listed.deadline.max(entry.deadline),
                None => entries.push(entry),
            };

        if self.is_bypassed(owner) {
            add(Previous { backend: substitute_of(owner), deadline: OPEN_ENDED });
        }
        if former_owner != owner {
            add(self.new_entry(former_owner));
            let has_failed =
                self.is_bypassed(former_owner) || (!self.has_pongs && self.unhealthy.contains(&former_owner));
            if has_failed {
                add(self.new_entry(substitute_of(former_owner)));
            }
        }
        for entry in list {
            add(self.with_current_deadline(*entry));
        }
        entries
    }

    /// Returns a drain without slots for each backend that has left the ring and may have a flow in an `unsettled` slot.
    fn slotless_drains(&self, unsettled: &[Drain]) -> Vec<Drain> {
        if unsettled.is_empty() {
            return Vec::new();
        }
        let earlier_drains = self.drains.iter().filter(|drain| drain.slots.is_empty());
        let departed_earlier =
            earlier_drains.flat_map(|drain| &drain.previous).map(|entry| self.with_current_deadline(*entry));
        let former_owners = self.before.backends().iter().map(|backend| self.new_entry(*backend));

        let mut drains = Vec::new();
        for entry in departed_earlier.chain(former_owners) {
            let has_left = self.after.backends().binary_search(&entry.backend).is_err();
            if has_left && self.is_draining(&entry) {
                drains.push(Drain { previous: vec![entry], slots: Vec::new() });
            }
        }
        drains
    }

    /// Returns the backend to which the nodes have most likely given the new connections of a failed one.
    fn substitute(&self, slot: u32, failed: IpAddr) -> Option<IpAddr> {
        let backends = self.before.backends().iter().copied();
        let others = backends.filter(|other| *other != failed && !self.unhealthy.contains(other));
        substitute(slot % self.before.len() as u32, others)
    }

    /// Returns the entry of a backend whose drain starts now.
    fn new_entry(&self, backend: IpAddr) -> Previous {
        self.with_current_deadline(Previous { backend, deadline: OPEN_ENDED })
    }

    /// Applies a shortened timeout, and starts the time of an open-ended entry.
    fn with_current_deadline(&self, entry: Previous) -> Previous {
        Previous { deadline: entry.deadline.min(self.after_now(self.timeout)), ..entry }
    }

    /// Whether the entry's backend may still have flows, and may keep them.
    fn is_draining(&self, entry: &Previous) -> bool {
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

/// Whether the VIP's drains last until their flows have ended.
///
/// Static backends need an agent that reports those flows, and a check that notices when a removed backend is switched off. A timeout
/// that the user has set limits their drains.
pub fn follows_flows(balancer: &Balancer, vip: Vip, has_agentless_backend: bool) -> bool {
    let timeout = stated_timeout(balancer.options.draining, vip);
    if balancer.options.service.is_some() {
        return !timeout.is_zero();
    }
    let is_unset = timeout == stated_timeout(Draining::default(), vip);
    is_unset && balancer.is_checked() && !has_agentless_backend
}

fn stated_timeout(draining: Draining, vip: Vip) -> Duration {
    if vip.is_udp() { draining.udp } else { draining.tcp }
}

/// Returns the time for which a flow may be idle. A backend notices a stray only by its next packet.
///
/// The lifetimes count as seconds here. The kernel's ticks are 7 % longer, so its records outlast that time.
fn idle_time(balancer: &Balancer, vip: Vip) -> Duration {
    // A client with affinity may return long after its last UDP session.
    let is_short = vip.is_udp() && !balancer.options.client_affinity;
    let lifetime = if is_short { UDP_LIFETIME } else { TCP_LIFETIME };
    Duration::from_secs(lifetime.into())
}

/// Returns the one backend that holds a UDP slot, or `None` if that is its owner.
///
/// A `running` drain takes precedence over the `starting` one, because the owners since then have received no flows.
fn held_by(owner: IpAddr, running: Option<Previous>, starting: Previous) -> Option<Previous> {
    Some(running.unwrap_or(starting)).filter(|entry| entry.backend != owner)
}
