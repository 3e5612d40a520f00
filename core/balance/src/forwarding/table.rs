//! Lays out the ring of one port from the plan and the node's detours.

use std::collections::BTreeMap;
use std::net::IpAddr;

use sluice_abi::{MAX_PREVIOUS, NO_BACKEND};
use sluice_plan::protocol::UDP;

use super::detours::{Backends, Detours, Receiver};
use super::ports::Port;

/// See [`Service`](sluice_abi::Service) for the encoding.
pub struct SlotTable {
    pub slots: Vec<u32>,
    pub previous: Vec<u64>,
    /// The position of each list in `previous`.
    positions: BTreeMap<u64, u16>,
    /// Some slot refers to the extra target after the port's backends, which is this node's kube-proxy.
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
        let mut ring = SlotTable {
            slots: Vec::new(),
            previous: vec![u64::MAX],
            positions: BTreeMap::new(),
            hands_off: false,
        };
        if port.part.service.without_tunnel {
            return SlotTable { slots: vec![this_node.into()], hands_off: true, ..ring };
        }
        // Without a backend, kube-proxy refuses the connection.
        let fallback = if port.part.settings.is_service { this_node } else { NO_BACKEND };
        let number = |slot: &[u8; 4]| {
            let found =
                port.targets.binary_search_by_key(&(u32::from_ne_bytes(*slot) as usize), |(_, index)| *index);
            found.map_or(fallback, |number| number as u16)
        };
        ring.slots = planned.iter().map(|slot| number(slot).into()).collect();
        let numbers: BTreeMap<IpAddr, u16> =
            port.targets.iter().map(|(target, _)| target.backend).zip(0..).collect();
        for drain in port.drains() {
            let previous: Vec<u16> =
                drain.previous.iter().filter_map(|backend| numbers.get(backend)).copied().collect();
            let position = ring.position_of(&previous);
            drain.slots.iter().for_each(|slot| ring.slots[*slot as usize % planned.len()] |= position << 16);
        }
        if let Some(detours) = detours.filter(|detours| !detours.backends.is_empty()) {
            ring.take_detours(port, detours, &numbers, own);
        }
        let names_this_node = |list: &u64| (0..4).any(|at| (list >> (16 * at)) as u16 == this_node);
        ring.hands_off = ring.slots.iter().any(|slot| *slot as u16 == this_node)
            || ring.previous.iter().any(names_this_node);
        ring
    }

    fn take_detours(
        &mut self,
        port: &Port,
        detours: &Detours,
        numbers: &BTreeMap<IpAddr, u16>,
        own: Option<IpAddr>,
    ) {
        let healthy =
            port.targets.iter().filter(|(target, _)| target.healthy).map(|(target, _)| target.backend);
        let usable = healthy.filter(|backend| detours.allows(*backend)).collect();
        let backends =
            Backends { all: numbers.keys().copied().collect(), usable, in_use: port.nodes_in_use(), own };
        let is_udp = port.part.vips[port.position.0 as usize].protocol == UDP;
        let backend = |number: u16| port.targets.get(usize::from(number)).map(|(target, _)| target.backend);
        let number = |receiver: Receiver| match receiver {
            Receiver::Backend(backend) => numbers[&backend],
            Receiver::ThisNode => port.targets.len() as u16,
        };
        for slot in 0..self.slots.len() {
            let (owner, list) = (self.slots[slot] as u16, self.previous[self.slots[slot] as usize >> 16]);
            let previous = (0..MAX_PREVIOUS).map(|at| (list >> (16 * at)) as u16);
            let planned: Vec<IpAddr> = std::iter::once(owner).chain(previous).map_while(backend).collect();
            if planned.iter().any(|backend| detours.backends.contains_key(backend)) {
                let receivers = detours.receivers(slot as u32, &planned, &backends, is_udp);
                let chain: Vec<u16> = receivers.into_iter().map(number).collect();
                self.slots[slot] = self.position_of(&chain[1..]) << 16 | u32::from(chain[0]);
            }
        }
    }

    /// Returns 0 for an empty list, and if there are too many lists.
    fn position_of(&mut self, previous: &[u16]) -> u32 {
        let list = previous
            .iter()
            .take(MAX_PREVIOUS)
            .rfold(u64::MAX, |older, number| older << 16 | u64::from(*number));
        if let Some(position) = self.positions.get(&list) {
            return u32::from(*position);
        }
        let Some(position) = u16::try_from(self.previous.len()).ok().filter(|_| !previous.is_empty()) else {
            return 0;
        };
        self.previous.push(list);
        self.positions.insert(list, position);
        position.into()
    }
}
