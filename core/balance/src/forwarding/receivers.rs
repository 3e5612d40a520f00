//! Chooses the backend for an unsettled slot's new flows, and the backends that are asked for its old ones.
//!
//! No balancer remembers where each flow went. A slot names the likely holders, and every other backend in use is asked after them.
//! Each new UDP flow is searched for too, so UDP asks only the backends that drain or have strays, and only while they have a pod.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use sluice_abi::search::NAMED;
use sluice_plan::substitute;

use super::detours::Detours;
use super::ports::Port;
use crate::checks::kube_proxy::{THIS_NODE, has_cluster_policy, has_local_policy, has_weight};
use crate::strays;

/// The backends of one port. Numbers are positions among the port's targets.
pub struct Receivers<'a> {
    port: &'a Port<'a>,
    detours: &'a Detours,
    pub numbers: BTreeMap<IpAddr, u16>,
    /// The backends that have slots and pass this node's checks.
    usable: Vec<IpAddr>,
    /// Those of them that have had no detour.
    untroubled: Vec<IpAddr>,
    /// The spares that pass this node's checks, unless this node is a backend itself.
    spares: Vec<IpAddr>,
    /// The backends that have slots and no agent. A search finds their connections only in the slots that name them.
    agentless: Vec<IpAddr>,
    /// The targets that have flows of this port outside their own slots.
    with_strays: Vec<u16>,
    /// The targets that cannot serve this port's UDP sessions, whatever their flow table says.
    without_pods: BTreeSet<u16>,
    /// This node, if it can hold flows. Its number follows the targets if it is not one of them.
    pub own: Option<u16>,
    /// The other backends that may hold flows and can be asked.
    pub holders: Vec<IpAddr>,
    /// A backend that may hold flows cannot be asked.
    pub is_incomplete: bool,
}

impl<'a> Receivers<'a> {
    /// `own_backend` is the backend that is this node.
    pub fn of(port: &'a Port, detours: &'a Detours, own_backend: Option<IpAddr>) -> Receivers<'a> {
        let targets = || port.targets.iter().map(|(target, _)| *target);
        let numbers: BTreeMap<IpAddr, u16> = targets().map(|target| target.backend).zip(0..).collect();
        let with_slots = || targets().filter(|target| target.healthy).map(|target| target.backend);
        let kube_proxy = port.part.settings.is_service.then_some(port.kube_proxy_number());
        let needs_spares = has_cluster_policy(port.part) && own_backend.is_none();
        let spares = targets().filter(|target| needs_spares && !has_weight(port.part, target));
        let mut receivers = Receivers {
            port,
            detours,
            usable: with_slots().filter(|backend| !detours.avoids(*backend)).collect(),
            untroubled: with_slots().filter(|backend| !detours.backends.contains_key(backend)).collect(),
            spares: spares.map(|spare| spare.backend).filter(|spare| !detours.avoids(*spare)).collect(),
            agentless: with_slots().filter(|backend| !port.has_agent(*backend)).collect(),
            own: own_backend.map(|backend| numbers[&backend]).or(kube_proxy),
            numbers,
            with_strays: Vec::new(),
            without_pods: BTreeSet::new(),
            holders: Vec::new(),
            is_incomplete: false,
        };
        receivers.without_pods = receivers.find_without_pods();
        receivers.with_strays = receivers.find_with_strays();
        for backend in receivers.find_in_use() {
            if detours.is_silent(backend) {
                receivers.is_incomplete = true;
            } else {
                receivers.holders.push(backend);
            }
        }
        receivers
    }

    /// Returns the targets without a pod for a UDP port.
    /// Under the policy Local, a node that has lost its pods would claim its UDP sessions and then drop them.
    /// Under the policy Cluster, only a drained node that is about to go dark counts.
    fn find_without_pods(&self) -> BTreeSet<u16> {
        let part = self.port.part;
        if !self.port.is_udp() {
            return BTreeSet::new();
        }
        let draining: BTreeSet<&IpAddr> = self.port.drains().flat_map(|drain| &drain.previous).collect();
        if !has_local_policy(part) {
            let mut departed = BTreeSet::new();
            for (number, (target, _)) in (0..).zip(&self.port.targets) {
                let is_used =
                    target.healthy || draining.contains(&target.backend) || Some(number) == self.own;
                if !is_used && part.maintenance.departed.contains(&target.backend) {
                    departed.insert(number);
                }
            }
            return departed;
        }
        let mut without_pods = BTreeSet::from([self.port.kube_proxy_number()]);
        for (number, (target, _)) in (0..).zip(&self.port.targets) {
            let is_planned = has_weight(part, target) || draining.contains(&target.backend);
            if !is_planned || self.detours.without_pods.contains(&target.backend) {
                without_pods.insert(number);
            }
        }
        // This node sees a pod of its own, also one that the plan lacks.
        if self.detours.may_hand_off
            && let Some(own_number) = self.own
        {
            without_pods.remove(&own_number);
        }
        without_pods
    }

    /// Returns the targets that announce strays of this port, and may keep them.
    fn find_with_strays(&self) -> Vec<u16> {
        let bit = strays::bit(self.port.vip().address, self.port.vip().protocol);
        let nodes = self.detours.strays.iter().filter(|(_, groups)| *groups & bit != 0);
        let number =
            |node: &IpAddr| if *node == THIS_NODE { self.own } else { self.numbers.get(node).copied() };
        nodes.filter_map(|(node, _)| number(node)).filter(|number| self.may_claim(*number)).collect()
    }

    /// Returns the other backends with an agent that may hold flows.
    fn find_in_use(&self) -> BTreeSet<IpAddr> {
        let part = self.port.part;
        let mut in_use: BTreeSet<IpAddr> =
            self.with_strays.iter().filter_map(|number| self.address(*number)).collect();
        // Without a check, a removed backend may be off, and would end every search.
        if part.check.is_some() {
            in_use.extend(self.port.drains().flat_map(|drain| &drain.previous));
        }
        if !self.port.is_udp() {
            for (target, _) in &self.port.targets {
                // A substitute or a node's own kube-proxy may have taken connections that this node does not know of.
                let is_spare = part.settings.is_service || part.fallback.excludes(target.backend);
                if target.healthy || (is_spare && !self.detours.is_silent(target.backend)) {
                    in_use.insert(target.backend);
                }
            }
        }
        in_use.retain(|backend| {
            let is_other = |number: &u16| Some(*number) != self.own && self.may_claim(*number);
            self.numbers.get(backend).is_some_and(is_other)
                && self.port.has_agent(*backend)
                && !self.detours.is_unreached(*backend)
        });
        in_use
    }

    /// Whether the target may keep the packets of a flow that it has. A balancer records no UDP sessions for a backend without an agent.
    pub fn may_claim(&self, number: u16) -> bool {
        !self.port.is_udp() || (self.runs_sluice(number) && !self.without_pods.contains(&number))
    }

    /// Returns the targets that take new flows.
    pub fn usable_numbers(&self) -> BTreeSet<u16> {
        self.usable.iter().map(|backend| self.numbers[backend]).collect()
    }

    /// Whether a datagram asks the earlier backends before the first one, whose claim may be left from a detour.
    pub fn asks_earlier_first(&self) -> bool {
        self.port.is_udp() && (self.detours.has_stale_claims || self.port.part.follows_clients())
    }

    pub fn runs_sluice(&self, number: u16) -> bool {
        Some(number) == self.own || self.returns_packets(number)
    }

    /// Whether another node may have flows in this owner's slots, without any drain or detour that shows it.
    pub fn has_strays_beside(&self, owner: u16) -> bool {
        self.with_strays.iter().any(|number| *number != owner)
    }

    pub fn has_detour(&self, number: u16) -> bool {
        self.address(number).is_some_and(|backend| self.detours.backends.contains_key(&backend))
    }

    /// Returns the receiver of a slot's new flows.
    pub fn first(&self, slot: u32, owner: u16) -> u16 {
        let is_avoided = self.address(owner).is_none_or(|owner| self.detours.avoids(owner));
        if is_avoided { self.substitute(slot, owner, &self.usable).unwrap_or(owner) } else { owner }
    }

    /// Returns the backends that a slot names, starting with the [first](Self::first), and its last receiver.
    ///
    /// The last receiver owned the slot while it was settled. It takes the unclaimed TCP segments, in case it has no record of them.
    pub fn named(&self, slot: u32, owner: u16, previous: &[u16]) -> (Vec<u16>, u16) {
        let first = self.first(slot, owner);
        let last = previous.last().copied().unwrap_or(owner);
        let mut named = vec![self.first_answering(first, previous)];

        let mut add_if_useful = |number: u16| {
            // A backend without an agent has no records of the connections that it gets as the last receiver.
            let is_needless = number == last && !self.runs_sluice(number);
            let can_be_asked = !self.is_silent(number) && self.may_claim(number);
            if named.len() < NAMED && !named.contains(&number) && can_be_asked && !is_needless {
                named.push(number);
            }
        };
        add_if_useful(owner);
        for &number in previous {
            add_if_useful(number);
        }
        if self.has_detour(owner) {
            // The present substitute may have been failing at the same time as the owner.
            for candidates in [&self.usable, &self.untroubled] {
                if let Some(substitute) = self.substitute(slot, owner, candidates) {
                    add_if_useful(substitute);
                }
            }
        }

        // A slot that is unsettled without a move has had a detour. Its substitute may have failed too.
        if last == owner && !self.port.is_udp() {
            while named.len() < NAMED
                && let Some(next) = self.next_agentless(slot, owner, &named)
            {
                named.push(next);
            }
        }

        let is_last_unreached = self.address(last).is_some_and(|backend| self.detours.is_unreached(backend));
        (named, if is_last_unreached { first } else { last })
    }

    /// Returns `first`, or another backend if `first` is silent. That happens only without a usable backend, and the open connections of
    /// the others must not wait for it.
    fn first_answering(&self, first: u16, previous: &[u16]) -> u16 {
        if !self.is_silent(first) {
            return first;
        }
        let holders = self.holders.iter().map(|holder| self.numbers[holder]);
        let mut others = previous.iter().copied().chain(holders).chain(self.own);
        others.find(|number| !self.is_silent(*number)).unwrap_or(first)
    }

    /// Returns the owner's most likely substitute among the backends without an agent that are not `named`.
    fn next_agentless(&self, slot: u32, owner: u16, named: &[u16]) -> Option<u16> {
        let excluded =
            Vec::from_iter(named.iter().chain([&owner]).filter_map(|number| self.address(*number)));
        let others = self.agentless.iter().copied().filter(|backend| !excluded.contains(backend));
        substitute(slot, others).map(|backend| self.numbers[&backend])
    }

    /// Whether a packet to the target would not come back.
    /// The balancer itself answers for a backend without an agent, so only other nodes can be silent.
    fn is_silent(&self, number: u16) -> bool {
        Some(number) != self.own
            && self.returns_packets(number)
            && self.address(number).is_some_and(|backend| self.detours.is_silent(backend))
    }

    /// Returns the backend `among` these that replaces the slot's owner. All nodes choose the same one. If there is none, a spare, this
    /// node's kube-proxy or a recovered backend takes its place.
    ///
    /// No other node finds the flows in the kube-proxy of a node that is no backend, so such a node prefers a spare.
    fn substitute(&self, slot: u32, owner: u16, among: &[IpAddr]) -> Option<u16> {
        let choose = |among: &mut dyn Iterator<Item = &IpAddr>| {
            let others = among
                .copied()
                .filter(|other| Some(*other) != self.address(owner) && self.numbers.contains_key(other));
            substitute(slot, others).map(|backend| self.numbers[&backend])
        };
        let own_proxy = if self.detours.may_hand_off { self.own } else { None };
        choose(&mut among.iter())
            .or_else(|| choose(&mut self.spares.iter()))
            .or(own_proxy)
            .or_else(|| choose(&mut self.detours.recovered.iter()))
    }

    fn returns_packets(&self, number: u16) -> bool {
        self.address(number).is_some_and(|backend| self.port.has_agent(backend))
    }

    fn address(&self, number: u16) -> Option<IpAddr> {
        self.port.targets.get(usize::from(number)).map(|(target, _)| target.backend)
    }
}

#[cfg(test)]
mod tests {
    use sluice_plan::{BalancerPart, TargetRef};

    use super::*;
    use crate::fixtures::view;
    use crate::forwarding::Detour;

    /// Backends are letters, of which only A and B have slots. A is `o` after a detour, `c` if closed, `s` if silent and `u` if unreached.
    /// Returns the named backends and the last receiver.
    fn receivers(state: char, planned: &str) -> String {
        let address = |letter: u8| IpAddr::from([10, 0, 0, letter]);
        let mut part = BalancerPart::clone(&view(|part| part.targets.clear()).plan.balancers.parts[0]);
        part.targets.extend((b'A'..=b'E').map(|letter| TargetRef {
            vip: 0,
            backend: address(letter),
            healthy: letter < b'C',
        }));
        part.settings.agents.extend((b'A'..=b'E').map(address));
        let detours = Detours {
            backends: [(address(b'A'), Detour { is_over: state == 'o', has_connections: state != 'u' })]
                .into(),
            answering: (state == 'c').then(|| address(b'A')).into_iter().collect(),
            ..Detours::default()
        };
        let port = Port { part: &part, position: (0, 0), targets: part.targets.iter().zip(0..).collect() };
        let (receivers, planned) = (
            Receivers::of(&port, &detours, None),
            Vec::from_iter(planned.bytes().map(|letter| u16::from(letter - b'A'))),
        );
        assert_eq!(receivers.is_incomplete, state == 's');
        let ((named, last), letter) =
            (receivers.named(7, planned[0], &planned[1..]), |number| char::from(b'A' + number as u8));
        format!("{} {}", String::from_iter(named.into_iter().map(letter)), letter(last))
    }

    #[test]
    fn a_slot_names_each_answering_backend_once_and_keeps_its_last_receiver() {
        for (state, planned, expected) in [
            ('c', "A", "BA A"),
            ('o', "A", "AB A"),
            ('o', "ACA", "ACB A"),
            ('s', "A", "B A"),
            ('s', "BAC", "BC C"),
            ('c', "ACDE", "BACD E"),
            ('u', "A", "B B"),
        ] {
            assert_eq!(receivers(state, planned), expected, "{state} {planned}");
        }
    }
}
