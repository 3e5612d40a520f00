//! Lays out the balancer image of one interface. `ebpf/abi/src/balance.rs` describes the format. No I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::net::IpAddr;

use bytemuck::Pod;
use sluice_abi::{
    AddressEntry, AddressTable, HopState, ImageHeader, NO_BACKEND, NextHop, Service, Target, Vip, role,
    target,
};
use sluice_balance::forwarding::{Detours, Port, SlotTable, planned_rings, ports};
use sluice_plan::{BalancerPart, Balancers};

use super::address_table;
use super::mask::BalancerMask;
use crate::addresses::address_bytes;

/// Elements start on a cache line.
const ALIGNMENT: usize = 64;

/// The node-local inputs to an image.
#[derive(Clone, Debug, Default)]
pub struct Site {
    /// This node's own addresses that are not VIPs.
    pub addresses: BTreeSet<IpAddr>,
    /// By backend. A backend without one is unresolved.
    pub next_hops: BTreeMap<IpAddr, NextHop>,
    /// By balancer uid.
    pub detours: BTreeMap<String, Detours>,
    /// The [`proxy`](sluice_abi::proxy) flags for this node's pongs.
    pub proxies: u16,
}

/// The counter slots of a plan's balancers, in the order of [`CounterNames`](crate::CounterNames).
#[derive(Clone, Debug, Default)]
pub struct BalancerSlots {
    pub vips: Vec<u32>,
    pub targets: Vec<u32>,
    pub addresses: Vec<u32>,
}

impl BalancerSlots {
    pub fn all(&self) -> impl Iterator<Item = u32> {
        self.vips.iter().chain(&self.targets).chain(&self.addresses).copied()
    }
}

pub struct Image<'a> {
    plan: &'a Balancers,
    site: &'a Site,
    slots: &'a BalancerSlots,
    bytes: Vec<u8>,
    /// Each VIP with its counter slot and its services.
    vips: BTreeMap<IpAddr, (u32, Vec<Service>)>,
    peers: BTreeMap<IpAddr, AddressEntry>,
    /// The offset of each distinct ring or list of the current load balancer.
    shared: BTreeMap<Vec<u8>, u32>,
}

impl<'a> Image<'a> {
    /// Returns the image of an interface that balances the parts in `mask`. The plan must have been validated.
    pub fn build(
        plan: &'a Balancers,
        mask: &BalancerMask,
        slots: &'a BalancerSlots,
        site: &'a Site,
        cookie: u64,
    ) -> Vec<u8> {
        let bytes = vec![0; size_of::<ImageHeader>()];
        let (vips, peers, shared) = Default::default();
        let mut image = Image { plan, site, slots, bytes, vips, peers, shared };
        let rings: BTreeMap<usize, Vip> = planned_rings(plan).map(|vip| (vip.slot as usize, vip)).collect();
        let (mut first_vip, mut first_target, mut address_slots) = (0, 0, slots.addresses.iter().copied());
        for (position, part) in plan.parts.iter().enumerate() {
            let balances = mask.contains(position);
            image.shared.clear();
            let address_slots: BTreeMap<IpAddr, u32> =
                part.addresses().into_iter().zip(&mut address_slots).collect();
            for port in ports(part, first_vip, first_target) {
                let ring = rings.get(&port.position.1).filter(|_| balances);
                image.add_port(&port, ring, &address_slots);
            }
            (first_vip, first_target) = (first_vip + part.vips.len(), first_target + part.targets.len());
        }
        image.finish(cookie)
    }

    /// Adds a port if the interface balances it or the node is one of its backends.
    fn add_port(&mut self, port: &Port, ring: Option<&Vip>, address_slots: &BTreeMap<IpAddr, u32>) {
        let own = port
            .targets
            .iter()
            .map(|(target, _)| target.backend)
            .filter(|backend| self.site.addresses.contains(backend));
        let own: Vec<IpAddr> = own.collect();
        // Other nodes may already, or still, use this one as a backend. Its kube-proxy knows every Service.
        let is_served = !own.is_empty() || (ring.is_some() && port.part.settings.is_service);
        let roles = flag(ring.is_some(), role::BALANCED) | flag(is_served, role::SERVED);
        if roles == 0 {
            return;
        }
        own.iter().for_each(|&address| self.add_peer(address, role::OWN));
        let (vip, settings) = (&port.part.vips[port.position.0 as usize], &port.part.settings);
        let mut service = Service {
            first: u32::from(vip.protocol) << 16 | u32::from(vip.port),
            span: settings.end_port(port.position.0).map_or(0, |last| last.saturating_sub(vip.port)),
            slot: self.slots.vips[port.position.1] as u16,
            roles: roles | flag(settings.has_client_affinity, role::AFFINITY),
            ..Service::default()
        };
        if let Some(ring) = ring {
            let (planned, _) = self.plan.tables.ring[ring.ring as usize * size_of::<u32>()..].as_chunks();
            let detours = Detours::find(&self.site.detours, port.part);
            let SlotTable { slots, previous, holders, is_incomplete, hands_off, .. } =
                SlotTable::new(port, &planned[..=ring.mask as usize], detours, own.first().copied());
            let mut targets: Vec<Target> = port
                .targets
                .iter()
                .map(|(target, index)| self.target(port.part, target.backend, *index))
                .collect();
            let this_node =
                Target { hop: local_hop(), slot: service.slot, index: NO_BACKEND, ..Target::default() };
            targets.extend(hands_off.then_some(this_node));
            service.roles |= flag(is_incomplete, role::INCOMPLETE);
            service.holders = if holders.is_empty() { 0 } else { self.append_shared(&holders) };
            service.mask = slots.len() as u32 - 1;
            (service.ring, service.previous, service.targets) =
                (self.append_shared(&slots), self.append_shared(&previous), self.append(&targets));
        }
        let slot = address_slots.get(&vip.address).copied().unwrap_or(0);
        self.vips.entry(vip.address).or_insert((slot, Vec::new())).1.push(service);
    }

    fn target(&mut self, part: &BalancerPart, backend: IpAddr, index: usize) -> Target {
        let hop = if self.site.addresses.contains(&backend) {
            local_hop()
        } else {
            self.site.next_hops.get(&backend).copied().unwrap_or_default()
        };
        if hop.state == HopState::Resolved as u8 {
            self.add_peer(backend, role::BACKEND);
            self.add_peer(IpAddr::from(hop.source), role::OWN);
        }
        let flags = flag(backend.is_ipv6(), target::IPV6)
            | flag(part.settings.is_gue, target::GUE)
            | flag(part.settings.agents.binary_search(&backend).is_ok(), target::RETURNS);
        Target {
            address: address_bytes(backend),
            hop,
            flags,
            slot: self.slots.targets[index] as u16,
            index: index as u16,
        }
    }

    fn add_peer(&mut self, address: IpAddr, role: u32) {
        self.peers.entry(address.to_canonical()).or_default().roles |= role;
    }

    fn vip(&mut self, slot: u32, mut services: Vec<Service>) -> AddressEntry {
        services.sort_by_key(|service| service.first);
        services.resize(services.len().next_power_of_two(), services.last().copied().unwrap_or_default());
        let roles = services.iter().fold(0, |roles, service| roles | service.roles);
        AddressEntry {
            address: [0; 2],
            roles,
            services: self.append(&services),
            service_count: services.len() as u32,
            slot,
        }
    }

    fn finish(mut self, cookie: u64) -> Vec<u8> {
        self.plan.balancer_nodes.iter().for_each(|node| self.add_peer(*node, role::BALANCER));
        let mut header = ImageHeader { cookie, proxies: self.site.proxies.into(), ..ImageHeader::default() };
        self.vips.keys().for_each(|vip| header.add_to_filter(address_bytes(*vip)));
        let vips = std::mem::take(&mut self.vips).into_iter();
        let vips = vips.map(|(address, (slot, services))| (address, self.vip(slot, services))).collect();
        [header.vips, header.peers] = [address_table::build(&vips), address_table::build(&self.peers)]
            .map(|(table, entries)| AddressTable { offset: self.append(&entries), ..table });
        header.version = BuildHasherDefault::<DefaultHasher>::new().hash_one(&self.bytes);
        self.bytes[..size_of::<ImageHeader>()].copy_from_slice(bytemuck::bytes_of(&header));
        self.bytes
    }

    /// Ports with equal rings or lists share them.
    fn append_shared<T: Pod>(&mut self, elements: &[T]) -> u32 {
        let bytes: &[u8] = bytemuck::cast_slice(elements);
        let offset = self.shared.get(bytes).copied().unwrap_or_else(|| self.append(elements));
        self.shared.insert(bytes.to_vec(), offset);
        offset
    }

    /// Returns the offset of the elements.
    fn append<T: Pod>(&mut self, elements: &[T]) -> u32 {
        let offset = self.bytes.len().next_multiple_of(ALIGNMENT);
        self.bytes.resize(offset, 0);
        self.bytes.extend_from_slice(bytemuck::cast_slice(elements));
        offset as u32
    }
}

fn local_hop() -> NextHop {
    NextHop { state: HopState::Local as u8, ..NextHop::default() }
}

fn flag(is_set: bool, bit: u32) -> u32 {
    if is_set { bit } else { 0 }
}
