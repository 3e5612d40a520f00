//! The fleet configuration, which has the settings that the authors of policies cannot change.

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

use crate::protocol::TCP;
use crate::{
    AdminNetwork, Failsafe, FailsafeEntry, FeedCredential, Notifications, PortScope, SamplingBudget, Sflow,
    fleet_text,
};

/// The TCP ports of etcd and the kubelet, which no outsider needs.
const INTERNAL_PORTS: [u16; 3] = [2379, 2380, 10250];

/// Asks a provider to move the addresses of the pools that name it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct AddressWebhook {
    pub name: String,
    pub url: Option<String>,
    /// An environment variable of the operator that holds the URL, for example from a Secret.
    pub url_from_env: Option<String>,
}

/// Read from the chart's values or, in directory mode, from `fleet.yaml`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct Fleet {
    pub failsafe: Failsafe,
    pub address_pools: Vec<AddressPool>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub address_webhooks: Vec<AddressWebhook>,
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

    /// Returns the SSH entry of the failsafe ports, the operator's port if other machines can reach it, and the extra ports.
    pub fn ports_without_kubernetes(&self, operator_port: Option<u16>) -> Vec<FailsafeEntry> {
        let Failsafe { ports, extra_ports, .. } = &self.failsafe;
        let kept = ports.iter().filter(|entry| entry.is_ssh() || extra_ports.contains(entry)).cloned();
        kept.chain(operator_port.map(|port| FailsafeEntry::open(port, TCP))).collect()
    }

    pub fn scope_of(&self, entry: &FailsafeEntry) -> PortScope {
        if !entry.sources.is_empty() {
            PortScope::Sources
        } else if self.restrict_failsafe_ports {
            PortScope::Trusted
        } else if entry.protocol == TCP && INTERNAL_PORTS.contains(&entry.port) {
            PortScope::Subnets
        } else {
            PortScope::Sources
        }
    }

    /// Returns the failsafe as nodes enforce it.
    pub fn node_failsafe(&self) -> Failsafe {
        let with_scope =
            |entry: &FailsafeEntry| FailsafeEntry { scope: self.scope_of(entry), ..entry.clone() };
        let ports = self.failsafe.ports.iter().map(with_scope).collect();
        Failsafe { ports, extra_ports: Vec::new(), ..self.failsafe.clone() }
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
