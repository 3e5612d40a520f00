//! Finds the ports and the rings in a plan.

use std::collections::BTreeMap;
use std::net::IpAddr;

use sluice_abi::{Vip, VipKey};
use sluice_plan::protocol::{TCP, UDP};
use sluice_plan::{BalancerPart, Balancers, Drain, SlotSet, TargetRef, VipRef};

use crate::checks::from_abi;

/// One port of one VIP, with its positions in the plan.
pub struct Port<'a> {
    pub part: &'a BalancerPart,
    /// The VIP's position within the part, and its position among the VIPs of all parts.
    pub position: (u32, usize),
    /// Each with its position among the targets of all parts.
    pub targets: Vec<(&'a TargetRef, usize)>,
}

impl Port<'_> {
    fn position_in_part(&self) -> u32 {
        self.position.0
    }

    pub(super) fn vip(&self) -> &VipRef {
        &self.part.vips[self.position_in_part() as usize]
    }

    /// Returns the number of the extra target that stands for this node's kube-proxy. It follows the port's own targets.
    pub(super) fn kube_proxy_number(&self) -> u16 {
        self.targets.len() as u16
    }

    pub(super) fn is_udp(&self) -> bool {
        self.vip().protocol == UDP
    }

    pub(super) fn drains(&self) -> impl Iterator<Item = &Drain> {
        self.part.settings.drains.iter().filter(|drain| drain.vip == self.position_in_part())
    }

    /// Whether the backend returns the packets of flows that it does not have.
    pub(super) fn has_agent(&self, backend: IpAddr) -> bool {
        self.part.settings.agents.binary_search(&backend).is_ok()
    }

    /// Returns the position of a planned slot's owner among the port's targets.
    pub(super) fn number_of(&self, slot: [u8; 4]) -> Option<u16> {
        let position_in_plan = u32::from_ne_bytes(slot) as usize;
        let number = self.targets.binary_search_by_key(&position_in_plan, |(_, position)| *position).ok()?;
        Some(number as u16)
    }
}

/// Returns the ports of a part whose VIPs and targets start at these positions in the plan.
pub fn ports(part: &BalancerPart, first_vip: usize, first_target: usize) -> Vec<Port<'_>> {
    let port = |vip: usize| Port { part, position: (vip as u32, first_vip + vip), targets: Vec::new() };
    let mut ports: Vec<Port> = (0..part.vips.len()).map(port).collect();
    for (index, target) in (first_target..).zip(&part.targets) {
        if let Some(port) = ports.get_mut(target.vip as usize) {
            port.targets.push((target, index));
        }
    }
    ports
}

/// Returns the location of each ring that the plan contains.
pub fn planned_rings(plan: &Balancers) -> impl Iterator<Item = Vip> {
    let (entries, _) = plan.tables.vips.as_chunks::<{ size_of::<VipKey>() + size_of::<Vip>() }>();
    entries.iter().map(|entry| bytemuck::pod_read_unaligned(&entry[size_of::<VipKey>()..]))
}

/// The ring of a TCP port whose slots can be unsettled.
pub struct TcpRing<'a> {
    plan: &'a Balancers,
    pub part: &'a BalancerPart,
    /// The port's position in the part.
    pub position: u32,
    location: Vip,
}

impl TcpRing<'_> {
    pub fn all(plan: &Balancers) -> impl Iterator<Item = TcpRing<'_>> {
        let rings: BTreeMap<u32, Vip> = planned_rings(plan).map(|ring| (ring.slot, ring)).collect();
        let ports = plan
            .parts
            .iter()
            .flat_map(|part| (0..).zip(&part.vips).map(move |(position, vip)| (part, position, vip)));
        (0..).zip(ports).filter_map(move |(index, (part, position, vip))| {
            if vip.protocol != TCP || part.service.without_tunnel {
                return None;
            }
            Some(TcpRing { plan, part, position, location: *rings.get(&index)? })
        })
    }

    pub fn owner(&self, slot: u32) -> Option<IpAddr> {
        let (all_slots, _) = self.plan.tables.ring.as_chunks();
        let (all_targets, _) = self.plan.tables.targets.as_chunks();
        let slot_index = self.location.ring + (slot & self.location.mask);
        let target_index = u32::from_ne_bytes(*all_slots.get(slot_index as usize)?);
        all_targets.get(target_index as usize).copied().map(from_abi)
    }

    /// Returns the owner of each settled slot.
    pub fn settled_owners(&self) -> impl Iterator<Item = IpAddr> {
        let drains = self.part.settings.drains.iter().filter(|drain| drain.vip == self.position);
        let unsettled: SlotSet =
            drains.flat_map(|drain| &drain.slots).map(|slot| slot & self.location.mask).collect();
        (0..=self.location.mask)
            .filter(move |slot| !unsettled.contains(*slot))
            .filter_map(|slot| self.owner(slot))
    }
}
