//! The fleet configuration, which has the settings that the authors of policies cannot change.

use std::collections::BTreeSet;
use std::net::IpAddr;

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

use crate::protocol::TCP;
use crate::{AdminNetwork, Exception, FeedCredential, Notifications, SamplingBudget, Sflow, fleet_text};

/// Read from the chart's values or, in directory mode, from `fleet.yaml`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct Fleet {
    pub failsafe: Failsafe,
    pub address_pools: Vec<AddressPool>,
    /// The private addresses from which the operator may download feeds. Public addresses are always allowed.
    pub feed_targets: Vec<FeedTarget>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub feed_credentials: Vec<FeedCredential>,
    /// Prefixes that `allowCluster` passes in addition to those that the operator finds.
    #[serde(skip_serializing_if = "Vec::is_empty", deserialize_with = "fleet_text::prefixes")]
    pub cluster_networks: Vec<IpNet>,
    /// The administrators' own addresses. If set, the failsafe keeps SSH open only for them, so that rules apply to SSH from
    /// everywhere else. Validation copies the prefixes into the failsafe.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub admin_networks: Vec<AdminNetwork>,
    /// Keeps the failsafe ports that have no `sources` open only for the cluster and `admin_networks`.
    #[serde(skip_serializing_if = "is_default")]
    pub restrict_failsafe_ports: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub sampling: SamplingBudget,
    #[serde(skip_serializing_if = "is_default")]
    pub sflow: Sflow,
    #[serde(skip_serializing_if = "is_default")]
    pub notifications: Notifications,
    #[serde(skip_serializing_if = "is_default")]
    pub deletion_guard: DeletionGuard,
}

/// The guard that holds a mass deletion until a user confirms it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct DeletionGuard {
    pub enabled: bool,
    /// Objects whose deletion is never held, as `KIND/NAME` or `KIND/NAMESPACE/NAME`.
    pub confirmed: Vec<String>,
}

impl Default for DeletionGuard {
    fn default() -> DeletionGuard {
        DeletionGuard { enabled: true, confirmed: Vec::new() }
    }
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

impl Fleet {
    /// Returns the part of the cluster's addresses that this configuration names.
    pub fn cluster_prefixes(&self) -> impl Iterator<Item = IpNet> {
        let endpoints = self.failsafe.control_endpoints.iter().map(|endpoint| IpNet::from(endpoint.address));
        self.cluster_networks.iter().copied().chain(endpoints)
    }

    /// Returns the SSH entry of the failsafe ports, and the operator's port if other machines can reach it.
    pub fn ports_without_kubernetes(&self, operator_port: Option<u16>) -> Vec<FailsafeEntry> {
        let ssh = self.failsafe.ports.iter().filter(|entry| entry.is_ssh()).cloned();
        ssh.chain(operator_port.map(|port| FailsafeEntry::open(port, TCP))).collect()
    }

    /// Whether `restrictFailsafePorts` applies to this port.
    pub fn restricts(&self, entry: &FailsafeEntry) -> bool {
        self.restrict_failsafe_ports && entry.sources.is_empty()
    }

    /// Returns the failsafe without the restricted ports, which rules pass instead.
    pub fn unrestricted_failsafe(&self) -> Failsafe {
        let mut failsafe = self.failsafe.clone();
        failsafe.ports.retain(|entry| !self.restricts(entry));
        failsafe
    }
}

/// A prefix or a host name that the operator may fetch feeds from.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct FeedTarget {
    /// As `10.1.0.0/16`; empty if `host` is set.
    pub prefix: String,
    /// An empty list means every port.
    pub ports: Vec<u16>,
    /// A name that is allowed whatever it resolves to, and that a proxy may resolve itself.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub host: Option<String>,
}

impl FeedTarget {
    pub fn allows_port(&self, port: u16) -> bool {
        self.ports.is_empty() || self.ports.contains(&port)
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct Failsafe {
    /// Up to 8 ports that stay reachable at a node's own addresses, except at VIPs.
    pub ports: Vec<FailsafeEntry>,
    /// Packets per second of one source above which the rules apply again.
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
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct FailsafeEntry {
    pub port: u16,
    /// 6 (TCP) or 17 (UDP). A file may give the name.
    #[serde(deserialize_with = "fleet_text::protocol")]
    pub protocol: u8,
    /// The prefixes that reach the port. An empty list means everybody. All ports together have at most 32.
    #[serde(default, deserialize_with = "fleet_text::prefixes")]
    pub sources: Vec<IpNet>,
}

impl FailsafeEntry {
    pub const SSH_PORT: u16 = 22;

    pub fn is_ssh(&self) -> bool {
        self.port == FailsafeEntry::SSH_PORT && self.protocol == TCP
    }

    pub fn is_open_to(&self, address: IpAddr) -> bool {
        self.sources.is_empty() || self.sources.iter().any(|prefix| prefix.contains(&address))
    }

    /// Returns a name such as `TCP 22`.
    pub fn name(&self) -> String {
        format!("{} {}", if self.protocol == TCP { "TCP" } else { "UDP" }, self.port)
    }

    /// Returns a port that everybody may reach.
    pub fn open(port: u16, protocol: u8) -> FailsafeEntry {
        FailsafeEntry { port, protocol, sources: Vec::new() }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ControlEndpoint {
    pub address: IpAddr,
    pub port: u16,
}

/// VIPs that balancers of the named namespaces may claim.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct AddressPool {
    pub name: String,
    /// Prefixes, as `203.0.113.0/24`.
    pub prefixes: Vec<String>,
    /// An empty list means every namespace.
    pub namespaces: Vec<String>,
}

impl Failsafe {
    /// The number of source prefixes that the kernel program compares, over all ports.
    pub const MAX_SOURCES: usize = 32;
}

impl Default for Failsafe {
    /// SSH, kubelet, API server and the operator's port, at 1,000 packets per second and source.
    fn default() -> Self {
        Failsafe {
            ports: [22, 10250, 6443, 9443].map(|port| FailsafeEntry::open(port, TCP)).to_vec(),
            packets_per_second: 1000,
            burst: 2000,
            control_endpoints: Vec::new(),
            disabled: BTreeSet::new(),
        }
    }
}
