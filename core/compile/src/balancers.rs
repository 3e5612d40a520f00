//! Compiles the load balancer part of a plan: VIPs, rings and targets.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use sluice_abi::{Address, MAX_BALANCERS, MAX_RING_SLOTS, MAX_SLOTS, NO_TARGET, Vip as VipEntry, VipKey};
use sluice_balance::rings::{Drain, Ring, Vip, draining_backends};
use sluice_plan::{BalancerPart, BalancerTables, TargetRef, VipRef};
use sluice_policy::{Balancer, ObjectRef};

use crate::balancer_settings::{advertising, fallback, health_check, service_settings, settings};
use crate::encode::bytes;
use crate::error::CompileError;
use crate::flatten::interfaces;
use crate::input::BalancerInput;
use crate::spec_hash::balancer_ref;

/// Compiles the balancers of a class. `entries` is the number of counters that the filters take.
pub fn balancers(
    inputs: &[BalancerInput],
    entries: usize,
) -> Result<(Vec<BalancerPart>, BalancerTables), CompileError> {
    let mut ordered: Vec<&BalancerInput> = inputs.iter().collect();
    // The balanced parts come first, so that they keep their positions when the node becomes a backend of another.
    ordered.sort_by_key(|input| {
        (!input.balances, &input.balancer.object.namespace, &input.balancer.object.name)
    });
    // An error names the youngest balancer. Leaving it out does not stop the updates of those that already serve traffic.
    let youngest = ordered.iter().map(|input| input.balancer).max_by_key(|balancer| balancer.created);
    let mut tables = Tables::default();
    let mut parts = Vec::new();
    for (position, input) in (0..).zip(ordered) {
        let blamed = match youngest {
            Some(youngest) if youngest.created > input.balancer.created => &youngest.object,
            _ => &input.balancer.object,
        };
        if parts.len() == MAX_BALANCERS {
            let object = Box::new(blamed.clone());
            return Err(CompileError::TooManyBalancers {
                object,
                total: MAX_BALANCERS + 1,
                limit: MAX_BALANCERS,
            });
        }
        parts.push(tables.add(position, input));
        tables.check_limits(blamed, entries)?;
    }
    Ok((parts, tables.encode()))
}

#[derive(Default)]
struct Tables<'a> {
    vips: BTreeMap<VipKey, VipEntry>,
    /// Number of VIPs so far, including those for which this class is only a backend.
    vip_count: u32,
    /// The distinct VIP addresses of each part so far. Each has a counter for pings and unlisted ports.
    address_count: usize,
    /// They are filled last, so that a class above the limits fails quickly.
    rings: Vec<PlacedRing<'a>>,
    ring_slots: usize,
    targets: Vec<Address>,
}

/// The ring of one VIP.
struct PlacedRing<'a> {
    input: &'a BalancerInput<'a>,
    vip: Vip,
    size: usize,
    /// The position of each backend in the table of targets.
    target_indexes: BTreeMap<IpAddr, u32>,
}

impl PlacedRing<'_> {
    /// A VIP without a committed ring gets a ring without backends.
    fn append_to(&self, slots: &mut Vec<u32>) {
        let PlacedRing { input, vip, size, target_indexes } = self;
        let target_index = |backend: &IpAddr| target_indexes.get(backend).copied().unwrap_or(NO_TARGET);
        let start = slots.len();
        if let Some(ring) = input.rings.get(vip) {
            let owners: Vec<u32> = ring.backends().iter().map(target_index).collect();
            slots.extend(ring.positions().iter().map(|&position| owners[usize::from(position)]));
        }
        slots.resize(start + size, NO_TARGET);
        if input.holds_slots_of(*vip) {
            give_slots_to_previous_backends(&mut slots[start..], input.drains_of(*vip), target_index);
        }
    }
}

impl<'a> Tables<'a> {
    fn add(&mut self, position: u32, input: &'a BalancerInput<'a>) -> BalancerPart {
        let balancer = input.balancer;
        let mut vips = Vec::new();
        let mut targets = Vec::new();
        for (index, vip) in (0..).zip(sluice_balance::rings::vips(balancer)) {
            let vip_targets = targets_of(input, vip, index);
            if input.balances {
                self.add_ring(position, vip, input, &vip_targets);
            }
            self.targets.extend(vip_targets.iter().map(|target| address(target.backend)));
            targets.extend(vip_targets);
            vips.push(vip_ref(balancer, vip, index));
            self.vip_count += 1;
        }
        self.address_count += balancer.addresses.iter().collect::<BTreeSet<_>>().len();
        BalancerPart {
            policy: balancer_ref(balancer),
            balances: input.balances,
            interfaces: interfaces(&balancer.interfaces),
            check: health_check(balancer),
            settings: settings(input, &vips, &targets),
            service: service_settings(input),
            advertising: advertising(input),
            fallback: fallback(input),
            maintenance: input.maintenance.clone(),
            has_default_check: balancer.default_check_port().is_some(),
            vips,
            targets,
        }
    }

    /// Places the ring of a VIP. The caller must append `targets` next, because the ring holds their future positions.
    fn add_ring(&mut self, balancer: u32, vip: Vip, input: &'a BalancerInput<'a>, targets: &[TargetRef]) {
        let target_indexes =
            targets.iter().map(|target| target.backend).zip(self.targets.len() as u32..).collect();
        let start = self.ring_slots;
        let size = input.rings.get(&vip).map_or(input.balancer.slots as usize, Ring::len);
        self.rings.push(PlacedRing { input, vip, size, target_indexes });
        self.ring_slots += size;

        let key =
            VipKey { address: address(vip.address), port: vip.port, protocol: vip.protocol, reserved: 0 };
        self.vips.insert(
            key,
            VipEntry { ring: start as u32, mask: size as u32 - 1, balancer, slot: self.vip_count },
        );
    }

    fn check_limits(&self, object: &ObjectRef, entries: usize) -> Result<(), CompileError> {
        let counters = entries + self.address_count + self.vip_count as usize + self.targets.len();
        if counters > MAX_SLOTS as usize {
            let object = Box::new(object.clone());
            return Err(CompileError::TooManyCounters { object, total: counters, limit: MAX_SLOTS as usize });
        }
        let slots = self.ring_slots;
        if slots > MAX_RING_SLOTS {
            let object = Box::new(object.clone());
            return Err(CompileError::TooManyRingSlots { object, total: slots, limit: MAX_RING_SLOTS });
        }
        Ok(())
    }

    fn encode(&self) -> BalancerTables {
        let mut vips = Vec::new();
        for (key, vip) in &self.vips {
            vips.extend_from_slice(bytemuck::bytes_of(key));
            vips.extend_from_slice(bytemuck::bytes_of(vip));
        }
        let mut slots = Vec::with_capacity(self.ring_slots);
        self.rings.iter().for_each(|ring| ring.append_to(&mut slots));
        BalancerTables { vips, ring: bytes(&slots), targets: bytes(&self.targets) }
    }
}

/// Points each draining slot of a VIP's ring at the first previous backend of its drain.
fn give_slots_to_previous_backends(
    ring: &mut [u32],
    drains: &[Drain],
    target_index: impl Fn(&IpAddr) -> u32,
) {
    for drain in drains {
        let Some(previous) = drain.previous.first() else { continue };
        for &slot in &drain.slots {
            if let Some(target) = ring.get_mut(slot as usize) {
                *target = target_index(&previous.backend);
            }
        }
    }
}

/// VIPs are ordered by address and then by port, so `index` modulo the number of ports selects the port.
fn vip_ref(balancer: &Balancer, vip: Vip, index: u32) -> VipRef {
    let name = balancer.ports[index as usize % balancer.ports.len()].name.clone();
    VipRef { address: vip.address, port: vip.port, protocol: vip.protocol, name }
}

/// Returns the backends of the VIP at position `index`, followed by the draining ones that have left the spec.
fn targets_of(input: &BalancerInput, vip: Vip, index: u32) -> Vec<TargetRef> {
    let mut removed = draining_backends(input.drains_of(vip));
    let mut targets = Vec::new();
    for backend in input.balancer.backends_of(vip.address) {
        removed.remove(&backend.address);
        let healthy = backend.weight > 0 && !input.unhealthy.contains(&backend.address);
        targets.push(TargetRef { vip: index, backend: backend.address, healthy });
    }
    targets.extend(removed.into_iter().map(|backend| TargetRef { vip: index, backend, healthy: false }));
    targets
}

fn address(address: IpAddr) -> Address {
    match address {
        IpAddr::V4(v4) => v4.to_ipv6_mapped().octets(),
        IpAddr::V6(v6) => v6.octets(),
    }
}
