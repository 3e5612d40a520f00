//! The node state that determines a packet's verdict.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use sluice_address_set::AddressSet;
use sluice_plan::{Exception, FailsafeEntry};
use sluice_policy::{Balancer, Filter, Hook};

use crate::connection::Connection;
use crate::packet::Packet;

/// The contents of each address set, by name.
pub type Sets = BTreeMap<String, AddressSet>;

/// The policies and environment of one node. Packets do not change it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeContext {
    /// In any order.
    pub filters: Vec<Filter>,
    /// The hook to evaluate. Filters of other hooks are skipped, and the load balancer runs only at XDP.
    pub hook: Hook,
    /// The receive queue on which packets arrive.
    pub queue: u16,
    pub services: Vec<Service>,
    /// `None` disables the failsafe.
    pub failsafe: Option<Failsafe>,
    /// The node's own addresses; one that is also a VIP counts as a VIP.
    pub node_addresses: Vec<IpAddr>,
    /// Interfaces of the node's default routes.
    pub default_route: Vec<String>,
    /// The node's outward interfaces.
    pub outward: Vec<String>,
    /// The node's established connections, for filters with `allowEstablished`.
    pub connections: BTreeSet<Connection>,
    /// Must contain every set that the filters use. The caller rejects filters that name an unknown set.
    pub sets: Sets,
}

/// A load balancer and its healthy backends.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Service {
    pub balancer: Balancer,
    pub healthy: Vec<IpAddr>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Failsafe {
    pub ports: Vec<FailsafeEntry>,
    /// The node's addresses are unknown, so every address but a VIP counts as its own.
    pub assumes_own_addresses: bool,
    /// Whether the source is within the failsafe's rate limit. Above it, the rules also apply to failsafe
    /// ports.
    pub within_rate: bool,
    pub control_peers: Vec<ControlPeer>,
    /// Built-in exceptions that are turned off.
    pub disabled: BTreeSet<Exception>,
}

/// A remote TCP endpoint of the control plane or of routing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ControlPeer {
    pub address: IpAddr,
    pub port: u16,
}

impl Service {
    /// A balancer without health checks: all backends are up.
    pub fn all_healthy(balancer: Balancer) -> Service {
        let healthy = balancer.backends.iter().map(|backend| backend.address).collect();
        Service { balancer, healthy }
    }
}

impl NodeContext {
    /// Whether the address belongs to this node and is not a VIP.
    pub(crate) fn is_own(&self, address: IpAddr) -> bool {
        let is_assumed = self.failsafe.as_ref().is_some_and(|failsafe| failsafe.assumes_own_addresses);
        (is_assumed || self.node_addresses.contains(&address)) && !self.is_vip(address)
    }

    /// Whether one of the built-in sets has the address. The failsafe does without a set that is missing.
    pub(crate) fn is_in_set(&self, name: &str, address: IpAddr) -> bool {
        self.sets.get(name).is_some_and(|set| set.contains(address))
    }

    /// Whether the packet belongs to one of the node's established connections.
    pub(crate) fn is_established(&self, packet: &Packet) -> bool {
        Connection::of(packet).is_some_and(|connection| self.connections.contains(&connection))
    }

    fn is_vip(&self, address: IpAddr) -> bool {
        self.services.iter().any(|service| service.balancer.addresses.contains(&address))
    }
}
