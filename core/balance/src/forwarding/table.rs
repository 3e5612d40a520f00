//! Encodes the ring of one port for the eBPF program.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use sluice_abi::search::{self, Header};
use sluice_abi::{NO_BACKEND, Slot};

use super::detours::Detours;
use super::ports::Port;
use super::receivers::Receivers;
use crate::checks::to_abi;

/// [`Service`](sluice_abi::Service) describes the encoding.
#[derive(Default)]
pub struct SlotTable {
    pub slots: Vec<Slot>,
    /// The lists of backends that unsettled slots ask. The first element is a placeholder.
    pub previous: Vec<u64>,
    /// The position of each list in `previous`.
    positions: BTreeMap<u64, u16>,
    /// Empty if no slot has other backends to ask. If the port follows its clients, a second list has the backends that a SYN asks.
    pub holders: Vec<u64>,
    pub is_incomplete: bool,
    /// The targets that a SYN asks whether they know its client. Empty unless the port follows its clients.
    pub keeping_clients: BTreeSet<u16>,
    /// See [`role::EARLIER_FIRST`](sluice_abi::role::EARLIER_FIRST).
    pub asks_earlier_first: bool,
    /// The table may refer to an extra target after the port's backends, which is this node's kube-proxy.
    pub hands_off: bool,
}

impl SlotTable {
    /// `planned` has each slot's position among the targets of all parts. `own_backend` is the backend that is this node.
    pub fn new(
        port: &Port,
        planned: &[[u8; 4]],
        detours: Option<&Detours>,
        own_backend: Option<IpAddr>,
    ) -> SlotTable {
        let this_node = port.kube_proxy_number();
        let mut table = SlotTable { previous: vec![u64::MAX], ..SlotTable::default() };
        if port.part.service.without_tunnel {
            return SlotTable { slots: vec![Slot::settled(this_node)], hands_off: true, ..table };
        }
        // Without a backend, kube-proxy refuses the connection.
        let fallback = if port.part.settings.is_service { this_node } else { NO_BACKEND };
        table.slots =
            planned.iter().map(|slot| Slot::settled(port.number_of(*slot).unwrap_or(fallback))).collect();
        table.hands_off = table.slots.contains(&Slot::settled(this_node));
        if detours.is_some() || port.drains().next().is_some() {
            table.unsettle(port, &Receivers::of(port, detours.unwrap_or(&Detours::default()), own_backend));
        }
        table
    }

    /// A slot is unsettled if the plan says so, if its owner has a detour, or if another node has strays.
    ///
    /// A Service's slot without an owner is unsettled too, so that the next owner finds its flows. A static one only gets a receiver.
    fn unsettle(&mut self, port: &Port, receivers: &Receivers) {
        let size = self.slots.len();
        let numbers = |backends: &[IpAddr]| {
            Vec::from_iter(backends.iter().filter_map(|backend| receivers.numbers.get(backend).copied()))
        };
        let drains: Vec<_> = port.drains().map(|drain| (&drain.slots, numbers(&drain.previous))).collect();
        let mut previous_by_slot = vec![&[][..]; size];
        for (slots, previous) in &drains {
            for slot in slots.iter() {
                previous_by_slot[*slot as usize % size] = previous;
            }
        }

        let has_agents = receivers.own.is_some() || !port.part.settings.agents.is_empty();
        let can_search = has_agents || !port.is_udp();
        for (slot, previous) in (0..).zip(previous_by_slot) {
            let planned = self.slots[slot as usize].first();
            let has_owner = usize::from(planned) < port.targets.len();
            let first = receivers.first(slot, planned);
            let needs_search = !has_owner
                || !previous.is_empty()
                || receivers.has_detour(planned)
                || receivers.has_strays_beside(planned);
            if !can_search || (!has_owner && !port.part.settings.is_service) {
                self.slots[slot as usize] = Slot::settled(first);
            } else if needs_search {
                let owner = if has_owner { planned } else { first };
                let (named, last) = receivers.named(slot, owner, previous);
                let receiver = named[0];
                let asked = &named[1..];
                let has_substitute = receivers.runs_sluice(receiver) && (!has_owner || receiver != planned);
                let list_position = self.add_list(asked, last);
                self.slots[slot as usize] = match list_position {
                    Some(position) => Slot::unsettled(receiver, position, has_substitute),
                    None => Slot::settled(receiver),
                };
            }
        }
        self.hands_off |= receivers.own == Some(port.kube_proxy_number());
        self.is_incomplete = receivers.is_incomplete;
        let has_unsettled_slots = self.previous.len() > 1;
        if !has_unsettled_slots {
            return;
        }
        self.asks_earlier_first = receivers.asks_earlier_first();
        let seeks_clients = port.part.follows_clients() && !port.is_udp();
        if seeks_clients {
            self.keeping_clients = receivers.usable_numbers();
        }
        if receivers.own.is_some() || !receivers.holders.is_empty() {
            self.holders = holders(receivers, |_| true);
            if seeks_clients {
                self.holders.extend(holders(receivers, |number| self.keeping_clients.contains(&number)));
            }
        }
    }

    /// Adds the list to `previous` unless it is there, and returns its position. Returns `None` if there are too many lists.
    fn add_list(&mut self, asked: &[u16], last: u16) -> Option<u16> {
        // Each number takes 16 bits. From the lowest on, the list has the last receiver, the asked backends, and then only ones.
        let packed_asked = asked.iter().rfold(u64::MAX, |later, number| later << 16 | u64::from(*number));
        let list = packed_asked << 16 | u64::from(last);
        if let Some(position) = self.positions.get(&list) {
            return Some(*position);
        }
        let position = u16::try_from(self.previous.len()).ok().filter(|next| *next <= Slot::MAX_POSITION)?;
        self.previous.push(list);
        self.positions.insert(list, position);
        Some(position)
    }
}

/// Encodes the backends that a search asks: a header, their sorted entries, and end markers up to the header's span.
fn holders(receivers: &Receivers, is_asked: impl Fn(u16) -> bool) -> Vec<u64> {
    let asked =
        Vec::from_iter(receivers.holders.iter().filter(|backend| is_asked(receivers.numbers[*backend])));
    let own_number = receivers.own.filter(|number| receivers.may_claim(*number));
    let header = Header::new(asked.len() as u16, own_number.unwrap_or(NO_BACKEND));
    let mut list = vec![header.0];
    for backend in asked {
        list.push(search::entry(bytemuck::cast(to_abi(*backend)), receivers.numbers[backend]));
    }
    list[1..].sort_unstable();
    list.resize(header.span() as usize + 1, search::END);
    list
}
