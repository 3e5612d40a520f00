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
    vips: BTreeMap<IpAddr, VipServices>,
    peers: BTreeMap<IpAddr, AddressEntry>,
    /// The offset of each distinct ring or list of the current load balancer.
    shared: BTreeMap<Vec<u8>, u32>,
}

struct VipServices {
    /// The counter slot of the VIP's address.
    slot: u32,
    services: Vec<Service>,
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
        let mut image = Image {
            plan,
            site,
            slots,
            bytes: vec![0; size_of::<ImageHeader>()],
            vips: BTreeMap::new(),
            peers: BTreeMap::new(),
            shared: BTreeMap::new(),
        };
        let rings: BTreeMap<usize, Vip> = planned_rings(plan).map(|vip| (vip.slot as usize, vip)).collect();
        let mut unused_address_slots = slots.addresses.iter().copied();
        let mut first_vip = 0;
        let mut first_target = 0;
        for (position, part) in plan.parts.iter().enumerate() {
            let balances = mask.contains(position);
            image.shared.clear();
            let address_slots: BTreeMap<IpAddr, u32> =
                part.addresses().into_iter().zip(&mut unused_address_slots).collect();
            for port in ports(part, first_vip, first_target) {
                let (_, index_in_plan) = port.position;
                let ring = if balances { rings.get(&index_in_plan) } else { None };
                image.add_port(&port, ring, &address_slots);
            }
            first_vip += part.vips.len();
            first_target += part.targets.len();
        }
        image.finish(cookie)
    }

    /// Adds a port if the interface balances it or the node is one of its backends.
    fn add_port(&mut self, port: &Port, ring: Option<&Vip>, address_slots: &BTreeMap<IpAddr, u32>) {
        let backends = port.targets.iter().map(|(target, _)| target.backend);
        let local_backends: Vec<IpAddr> =
            backends.filter(|backend| self.site.addresses.contains(backend)).collect();
        // Other nodes may already, or still, use this node as a backend. Its kube-proxy knows every Service.
        let is_served = !local_backends.is_empty() || (ring.is_some() && port.part.settings.is_service);
        let roles = flag(ring.is_some(), role::BALANCED) | flag(is_served, role::SERVED);
        if roles == 0 {
            return;
        }
        for &address in &local_backends {
            self.add_peer(address, role::OWN);
        }

        let (index_in_part, index_in_plan) = port.position;
        let vip = &port.part.vips[index_in_part as usize];
        let settings = &port.part.settings;
        let mut service = Service {
            first: u32::from(vip.protocol) << 16 | u32::from(vip.port),
            span: settings.end_port(index_in_part).map_or(0, |last| last.saturating_sub(vip.port)),
            slot: self.slots.vips[index_in_plan] as u16,
            roles: roles
                | flag(settings.has_client_affinity, role::AFFINITY)
                | flag(port.part.follows_clients(), role::FOLLOWS_CLIENTS),
            ..Service::default()
        };
        if let Some(ring) = ring {
            self.add_ring(&mut service, port, ring, local_backends.first().copied());
        }

        let slot = address_slots.get(&vip.address).copied().unwrap_or(0);
        let vip_services = self.vips.entry(vip.address).or_insert(VipServices { slot, services: Vec::new() });
        vip_services.services.push(service);
    }

    /// Appends the ring and the targets of a balanced port, and stores their offsets in `service`.
    fn add_ring(&mut self, service: &mut Service, port: &Port, ring: &Vip, local_backend: Option<IpAddr>) {
        let (planned, _) = self.plan.tables.ring[ring.ring as usize * size_of::<u32>()..].as_chunks();
        let detours = Detours::find(&self.site.detours, port.part);
        let SlotTable {
            slots,
            previous,
            holders,
            is_incomplete,
            keeping_clients,
            asks_earlier_first,
            hands_off,
            ..
        } = SlotTable::new(port, &planned[..=ring.mask as usize], detours, local_backend);

        let mut targets: Vec<Target> = port
            .targets
            .iter()
            .map(|(target, index)| self.target(port.part, target.backend, *index))
            .collect();
        for number in keeping_clients {
            targets[usize::from(number)].flags |= target::KEEPS_CLIENTS;
        }
        if hands_off {
            let this_node =
                Target { hop: local_hop(), slot: service.slot, index: NO_BACKEND, ..Target::default() };
            targets.push(this_node);
        }

        service.roles |=
            flag(is_incomplete, role::INCOMPLETE) | flag(asks_earlier_first, role::EARLIER_FIRST);
        service.holders = if holders.is_empty() { 0 } else { self.append_shared(&holders) };
        service.mask = slots.len() as u32 - 1;
        service.ring = self.append_shared(&slots);
        service.previous = self.append_shared(&previous);
        service.targets = self.append(&targets);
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

    /// Appends a VIP's services, and returns its entry without the address.
    fn append_vip(&mut self, VipServices { slot, mut services }: VipServices) -> AddressEntry {
        services.sort_by_key(|service| service.first);
        // The list is padded to a power of two with copies of its last service.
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
        for node in &self.plan.balancer_nodes {
            self.add_peer(*node, role::BALANCER);
        }

        let mut header = ImageHeader { cookie, proxies: self.site.proxies.into(), ..ImageHeader::default() };
        let mut vips = BTreeMap::new();
        for (address, services) in std::mem::take(&mut self.vips) {
            header.add_to_filter(address_bytes(address));
            vips.insert(address, self.append_vip(services));
        }
        let peers = std::mem::take(&mut self.peers);
        header.vips = self.append_address_table(&vips);
        header.peers = self.append_address_table(&peers);

        header.version = BuildHasherDefault::<DefaultHasher>::new().hash_one(&self.bytes);
        self.bytes[..size_of::<ImageHeader>()].copy_from_slice(bytemuck::bytes_of(&header));
        self.bytes
    }

    fn append_address_table(&mut self, entries: &BTreeMap<IpAddr, AddressEntry>) -> AddressTable {
        let (table, cells) = address_table::build(entries);
        AddressTable { offset: self.append(&cells), ..table }
    }

    /// Like [`Image::append`], but reuses equal elements that the current load balancer has already appended.
    fn append_shared<T: Pod>(&mut self, elements: &[T]) -> u32 {
        let bytes: &[u8] = bytemuck::cast_slice(elements);
        let offset = self.shared.get(bytes).copied().unwrap_or_else(|| self.append(elements));
        self.shared.insert(bytes.to_vec(), offset);
        offset
    }

    /// Appends the elements at the next cache line, and returns their offset.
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
