//! Finds the ports and the rings in a plan.

use std::collections::BTreeSet;
use std::net::IpAddr;

use sluice_abi::{Vip, VipKey};
use sluice_plan::{BalancerPart, Balancers, Drain, Probe, TargetRef};

/// One port of one VIP, with its positions in the plan.
pub struct Port<'a> {
    pub part: &'a BalancerPart,
    /// Within the part, and among the VIPs of all parts.
    pub position: (u32, usize),
    /// Each with its position among the targets of all parts.
    pub targets: Vec<(&'a TargetRef, usize)>,
}

impl Port<'_> {
    pub(super) fn drains(&self) -> impl Iterator<Item = &Drain> {
        self.part.settings.drains.iter().filter(|drain| drain.vip == self.position.0)
    }

    /// Returns the nodes of a Service that have slots or drain, provided that pings show whether they can be asked.
    pub(super) fn nodes_in_use(&self) -> Vec<IpAddr> {
        if !self.part.settings.is_service || self.part.settings.probe != Probe::Tunnel {
            return Vec::new();
        }
        let draining: BTreeSet<&IpAddr> = self.drains().flat_map(|drain| &drain.previous).collect();
        let targets = self.targets.iter().map(|(target, _)| target);
        targets
            .filter(|target| target.healthy || draining.contains(&target.backend))
            .map(|target| target.backend)
            .collect()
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
    let entries = plan.tables.vips.chunks_exact(size_of::<VipKey>() + size_of::<Vip>());
    entries.map(|entry| bytemuck::pod_read_unaligned(&entry[size_of::<VipKey>()..]))
}
