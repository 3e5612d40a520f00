//! The failsafe: the traffic that a mistake in a filter must not cut off.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::ops::Range;

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

use crate::protocol::TCP;
use crate::{Exception, fleet_text};

/// The built-in address set with the subnets of all nodes.
pub const NODE_SUBNETS: &str = "_node-subnets";

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct Failsafe {
    /// Up to 8 ports that stay reachable at a node's own addresses, except at VIPs.
    pub ports: Vec<FailsafeEntry>,
    /// Validation adds these to `ports`, so that a user need not repeat the defaults.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub extra_ports: Vec<FailsafeEntry>,
    /// Packets per second of one source above which all rules apply again.
    #[serde(deserialize_with = "fleet_text::whole_number")]
    pub packets_per_second: u32,
    /// Packets that a quiet source may send at once.
    #[serde(deserialize_with = "fleet_text::whole_number")]
    pub burst: u32,
    /// Remote endpoints whose replies (this address, this source port, ACK set) are always let in.
    pub control_endpoints: Vec<ControlEndpoint>,
    /// Built-in exceptions that are turned off.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub disabled: BTreeSet<Exception>,
    /// The compiler sets it if a rule applies at the ports. Travels in [`Section::FailsafeRules`](crate::Section::FailsafeRules).
    #[serde(skip)]
    pub rules: Option<FailsafeRules>,
}

/// Says that some entries of the plan apply at the failsafe's ports. Each of them has a flag.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailsafeRules {
    /// The entries of the block list. Only they apply to an open connection.
    pub blocks: Range<u16>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct FailsafeEntry {
    pub port: u16,
    /// 6 (TCP) or 17 (UDP). A file may give the name.
    #[serde(deserialize_with = "fleet_text::protocol")]
    pub protocol: u8,
    /// The prefixes that reach the port. All ports together have at most 32.
    #[serde(default, deserialize_with = "fleet_text::prefixes")]
    pub sources: Vec<IpNet>,
    /// [`Fleet::node_failsafe`](crate::Fleet::node_failsafe) sets it. Travels in [`Section::FailsafeScopes`](crate::Section::FailsafeScopes).
    #[serde(skip)]
    pub scope: PortScope,
}

/// The peers for which the failsafe keeps a port open.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum PortScope {
    /// The port's sources, or everybody if it has none.
    #[default]
    Sources,
    /// The cluster and `adminNetworks`.
    Trusted,
    /// Those and the nodes' subnets, from which new nodes join.
    Subnets,
}

impl FailsafeEntry {
    pub const SSH_PORT: u16 = 22;

    /// Returns a port that everybody may reach.
    pub const fn open(port: u16, protocol: u8) -> FailsafeEntry {
        FailsafeEntry { port, protocol, sources: Vec::new(), scope: PortScope::Sources }
    }

    pub fn is_ssh(&self) -> bool {
        self.port == FailsafeEntry::SSH_PORT && self.protocol == TCP
    }

    pub fn is_open_to_everybody(&self) -> bool {
        self.sources.is_empty() && self.scope == PortScope::Sources
    }

    pub fn is_open_to(&self, address: IpAddr) -> bool {
        self.is_open_to_everybody() || self.lists(address)
    }

    pub fn lists(&self, address: IpAddr) -> bool {
        self.sources.iter().any(|prefix| prefix.contains(&address))
    }

    /// Returns a name such as `TCP 22`.
    pub fn name(&self) -> String {
        format!("{} {}", if self.protocol == TCP { "TCP" } else { "UDP" }, self.port)
    }
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ControlEndpoint {
    pub address: IpAddr,
    pub port: u16,
}

impl Failsafe {
    /// The number of ports that the kernel program compares.
    pub const MAX_PORTS: usize = 8;
    /// The number of source prefixes that the kernel program compares, over all ports.
    pub const MAX_SOURCES: usize = 32;

    /// Adds a port, unless the failsafe lists it already or has no room for it.
    pub fn add_port(&mut self, new: FailsafeEntry) {
        let sources: usize = self.ports.iter().chain([&new]).map(|entry| entry.sources.len()).sum();
        let has_room = self.ports.len() < Failsafe::MAX_PORTS && sources <= Failsafe::MAX_SOURCES;
        if has_room && self.port(new.port, new.protocol).is_none() {
            self.ports.push(new);
        }
    }

    pub fn port(&self, port: u16, protocol: u8) -> Option<&FailsafeEntry> {
        self.ports.iter().find(|entry| entry.port == port && entry.protocol == protocol)
    }
}

impl Default for Failsafe {
    /// SSH, kubelet, API server and the operator's port, at 1,000 packets per second and source.
    fn default() -> Self {
        Failsafe {
            ports: [22, 10250, 6443, 9443].map(|port| FailsafeEntry::open(port, TCP)).to_vec(),
            extra_ports: Vec::new(),
            packets_per_second: 1000,
            burst: 2000,
            control_endpoints: Vec::new(),
            disabled: BTreeSet::new(),
            rules: None,
        }
    }
}
