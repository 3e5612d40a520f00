//! Decides who gets an unsettled slot's new connections, and who is asked for its old ones.
//!
//! Nobody remembers where each connection went. A slot names the likely holders, and every other backend in use is asked after them.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use sluice_abi::search::NAMED;
use sluice_plan::substitute;

use super::detours::Detours;
use super::ports::Port;

/// The backends of one port. Numbers are positions among the port's targets.
pub struct Receivers<'a> {
    port: &'a Port<'a>,
    detours: &'a Detours,
    pub numbers: BTreeMap<IpAddr, u16>,
    /// The backends that have slots and pass this node's checks.
    usable: Vec<IpAddr>,
    /// Those of them that have had no detour.
    untroubled: Vec<IpAddr>,
    /// The backends that have slots and no agent. A search finds their connections only in the slots that name them.
    agentless: Vec<IpAddr>,
    /// This node, if it can hold connections. Its number follows the targets if it is not one of them.
    pub own: Option<u16>,
    /// The other backends that may hold connections and can be asked.
    pub holders: Vec<IpAddr>,
    /// A backend that may hold connections cannot be asked.
    pub is_incomplete: bool,
}

impl<'a> Receivers<'a> {
    pub fn of(port: &'a Port, detours: &'a Detours, own: Option<IpAddr>) -> Receivers<'a> {
        let targets = || port.targets.iter().map(|(target, _)| *target);
        let numbers: BTreeMap<IpAddr, u16> = targets().map(|target| target.backend).zip(0..).collect();
        let with_slots = || targets().filter(|target| target.healthy).map(|target| target.backend);
        // Without a check, a removed backend may be off, and would end every search.
        let draining = port.drains().flat_map(|drain| &drain.previous).filter(|_| port.part.check.is_some());
        // A substitute or a node's own kube-proxy may have taken connections that the leader does not know of.
        let spare = numbers.keys().copied().filter(|backend| {
            (port.part.settings.is_service || port.part.fallback.excludes(*backend))
                && !detours.is_silent(*backend)
        });
        let mut in_use: BTreeSet<IpAddr> = with_slots().chain(draining.copied()).chain(spare).collect();
        in_use.retain(|backend| {
            Some(*backend) != own
                && numbers.contains_key(backend)
                && port.has_agent(*backend)
                && !detours.is_unreached(*backend)
        });
        let (silent, holders): (Vec<_>, _) =
            in_use.into_iter().partition(|backend| detours.is_silent(*backend));
        let kube_proxy = port.part.settings.is_service.then_some(port.targets.len() as u16);
        Receivers {
            port,
            detours,
            usable: with_slots().filter(|backend| !detours.avoids(*backend)).collect(),
            untroubled: with_slots().filter(|backend| !detours.backends.contains_key(backend)).collect(),
            agentless: with_slots().filter(|backend| !port.has_agent(*backend)).collect(),
            own: own.map(|own| numbers[&own]).or(kube_proxy),
            numbers,
            holders,
            is_incomplete: !silent.is_empty(),
        }
    }

    pub fn has_detour(&self, number: u16) -> bool {
        self.address(number).is_some_and(|backend| self.detours.backends.contains_key(&backend))
    }

    /// Returns the receiver of a slot's new connections.
    pub fn first(&self, slot: u32, owner: u16) -> u16 {
        let is_avoided = self.address(owner).is_none_or(|owner| self.detours.avoids(owner));
        is_avoided.then(|| self.substitute(slot, owner, &self.usable)).flatten().unwrap_or(owner)
    }

    /// Returns the receiver of a UDP slot. A backend that only takes no new connections keeps its sessions.
    pub fn of_datagrams(&self, slot: u32, owner: u16) -> u16 {
        let answers = self.address(owner).is_some_and(|owner| self.detours.answering.contains(&owner));
        if answers && self.detours.has_operator { owner } else { self.first(slot, owner) }
    }

    /// Returns the backends that a TCP slot names, starting with the [first](Self::first), and its last receiver.
    ///
    /// The last receiver owned the slot while it was settled. It has no records from that time, so it takes the unclaimed packets.
    pub fn named(&self, slot: u32, owner: u16, previous: &[u16]) -> (Vec<u16>, u16) {
        let (first, last) = (self.first(slot, owner), previous.last().copied().unwrap_or(owner));
        let is_unreached =
            |number| self.address(number).is_some_and(|backend| self.detours.is_unreached(backend));
        // Asking the last receiver only saves a search.
        let is_needless =
            |number| number == last && (self.holders.is_empty() || !self.returns_packets(number));
        // The present substitute may have been failing at the same time as the owner.
        let substitutes = [&self.usable, &self.untroubled].into_iter().filter(|_| self.has_detour(owner));
        let substitutes = substitutes.filter_map(|among| self.substitute(slot, owner, among));
        // Without a usable backend, the open connections of the others must not wait for a silent owner.
        let answering = || {
            previous.iter().copied().chain(self.holders.iter().map(|one| self.numbers[one])).chain(self.own)
        };
        let mut named = vec![
            [first].into_iter().chain(answering()).find(|number| !self.is_silent(*number)).unwrap_or(first),
        ];
        for number in [owner].into_iter().chain(previous.iter().copied()).chain(substitutes) {
            if named.len() < NAMED
                && !named.contains(&number)
                && !self.is_silent(number)
                && !is_needless(number)
            {
                named.push(number);
            }
        }
        // A slot that is unsettled without a move has had a detour. Its substitute may have failed too.
        while named.len() < NAMED
            && last == owner
            && let Some(next) = self.next_agentless(slot, owner, &named)
        {
            named.push(next);
        }
        (named, if is_unreached(last) { first } else { last })
    }

    /// Returns the owner's most likely substitute among the backends without an agent that are not `named`.
    fn next_agentless(&self, slot: u32, owner: u16, named: &[u16]) -> Option<u16> {
        let known = Vec::from_iter(named.iter().chain([&owner]).filter_map(|number| self.address(*number)));
        let others = self.agentless.iter().copied().filter(|backend| !known.contains(backend));
        substitute(slot, others).map(|backend| self.numbers[&backend])
    }

    /// The balancer itself answers for a backend without an agent, so only other nodes can be silent.
    fn is_silent(&self, number: u16) -> bool {
        Some(number) != self.own
            && self.returns_packets(number)
            && self.address(number).is_some_and(|backend| self.detours.is_silent(backend))
    }

    /// All nodes choose the same backend. If there is none, this node's kube-proxy or a recovered backend takes its place.
    fn substitute(&self, slot: u32, owner: u16, among: &[IpAddr]) -> Option<u16> {
        let choose = |among: &mut dyn Iterator<Item = &IpAddr>| {
            let others = among
                .copied()
                .filter(|other| Some(*other) != self.address(owner) && self.numbers.contains_key(other));
            substitute(slot, others).map(|backend| self.numbers[&backend])
        };
        choose(&mut among.iter())
            .or(self.own.filter(|_| self.detours.may_hand_off))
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
    use crate::forwarding::Detour;

    /// Backends are letters, of which only A and B have slots. A is `o` after a detour, `c` if closed, `s` if silent and `u` if unreached.
    /// Returns the named backends and the last receiver.
    fn receivers(state: char, planned: &str) -> String {
        let address = |letter: u8| IpAddr::from([10, 0, 0, letter]);
        let mut part = BalancerPart::default();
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
