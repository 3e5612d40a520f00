//! Encodes the ring of one port for the eBPF program.

use std::collections::BTreeMap;
use std::net::IpAddr;

use sluice_abi::NO_BACKEND;
use sluice_abi::search::{self, Header};
use sluice_plan::protocol::UDP;

use super::detours::Detours;
use super::ports::Port;
use super::receivers::Receivers;
use crate::checks::to_abi;

/// [`Service`](sluice_abi::Service) describes the encoding.
#[derive(Default)]
pub struct SlotTable {
    pub slots: Vec<u32>,
    pub previous: Vec<u64>,
    /// The position of each list in `previous`.
    positions: BTreeMap<u64, u16>,
    /// Empty if no slot has other backends to ask.
    pub holders: Vec<u64>,
    pub is_incomplete: bool,
    /// The table may refer to an extra target after the port's backends, which is this node's kube-proxy.
    pub hands_off: bool,
}

impl SlotTable {
    /// `planned` has each slot's position among the targets of all parts. `own` is the backend that is this node.
    pub fn new(
        port: &Port,
        planned: &[[u8; 4]],
        detours: Option<&Detours>,
        own: Option<IpAddr>,
    ) -> SlotTable {
        let this_node = port.targets.len() as u16;
        let mut table = SlotTable { previous: vec![u64::MAX], ..SlotTable::default() };
        if port.part.service.without_tunnel {
            return SlotTable { slots: vec![this_node.into()], hands_off: true, ..table };
        }
        // Without a backend, kube-proxy refuses the connection.
        let fallback = if port.part.settings.is_service { this_node } else { NO_BACKEND };
        table.slots = planned.iter().map(|slot| port.number_of(*slot).unwrap_or(fallback).into()).collect();
        table.hands_off = table.slots.contains(&this_node.into());
        if detours.is_some() || port.drains().next().is_some() {
            table.unsettle(port, &Receivers::of(port, detours.unwrap_or(&Detours::default()), own));
        }
        table
    }

    /// A slot is unsettled if the plan says so, or if its owner has a detour. A UDP slot only gets a receiver.
    ///
    /// So does a static load balancer's slot without an owner. A Service's is unsettled, so that the next owner finds its connections.
    fn unsettle(&mut self, port: &Port, receivers: &Receivers) {
        let (size, is_udp) = (self.slots.len(), port.part.vips[port.position.0 as usize].protocol == UDP);
        let numbers = |backends: &[IpAddr]| {
            Vec::from_iter(backends.iter().filter_map(|one| receivers.numbers.get(one).copied()))
        };
        let drains: Vec<_> = port.drains().map(|drain| (&drain.slots, numbers(&drain.previous))).collect();
        let mut lists = vec![&[][..]; size];
        for (slots, previous) in &drains {
            slots.iter().for_each(|slot| lists[*slot as usize % size] = previous);
        }
        for (slot, previous) in lists.into_iter().enumerate() {
            let owner = self.slots[slot] as u16;
            let has_owner = usize::from(owner) < port.targets.len();
            if is_udp {
                self.slots[slot] = receivers.of_datagrams(slot as u32, owner).into();
            } else if !has_owner && !port.part.settings.is_service {
                self.slots[slot] = receivers.first(slot as u32, owner).into();
            } else if !has_owner || !previous.is_empty() || receivers.has_detour(owner) {
                let owner = if has_owner { owner } else { receivers.first(slot as u32, owner) };
                let (named, last) = receivers.named(slot as u32, owner, previous);
                self.slots[slot] = self.position_of(&named[1..], last) << 16 | u32::from(named[0]);
            }
        }
        self.hands_off |= receivers.own == Some(port.targets.len() as u16);
        self.is_incomplete = receivers.is_incomplete;
        if self.previous.len() > 1 && (receivers.own.is_some() || !receivers.holders.is_empty()) {
            self.holders = holders(receivers);
        }
    }

    /// Returns 0 if there are too many lists.
    fn position_of(&mut self, asked: &[u16], last: u16) -> u32 {
        let list = asked.iter().rfold(u64::MAX, |later, number| later << 16 | u64::from(*number)) << 16
            | u64::from(last);
        if let Some(position) = self.positions.get(&list) {
            return u32::from(*position);
        }
        let Ok(position) = u16::try_from(self.previous.len()) else { return 0 };
        self.previous.push(list);
        self.positions.insert(list, position);
        position.into()
    }
}

fn holders(receivers: &Receivers) -> Vec<u64> {
    let header = Header::new(receivers.holders.len() as u16, receivers.own.unwrap_or(NO_BACKEND));
    let entry =
        |backend: &IpAddr| search::entry(bytemuck::cast(to_abi(*backend)), receivers.numbers[backend]);
    let mut list = Vec::from_iter([header.0].into_iter().chain(receivers.holders.iter().map(entry)));
    list[1..].sort_unstable();
    list.resize(header.span() as usize + 1, search::END);
    list
}
