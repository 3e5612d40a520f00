//! The balancers of a plan and their tables.

use std::collections::BTreeSet;
use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use crate::{Advertising, BalancerSettings, Fallback, Interfaces, Maintenance, PolicyRef, ServiceSettings};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Balancers {
    pub parts: Vec<BalancerPart>,
    pub tables: BalancerTables,
    /// The addresses of all nodes that balance. A backend accepts tunnel packets only from these.
    pub balancer_nodes: Vec<IpAddr>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BalancerPart {
    pub policy: PolicyRef,
    /// Whether the nodes of this class balance its traffic. Otherwise they are only its backends.
    pub balances: bool,
    pub interfaces: Interfaces,
    pub vips: Vec<VipRef>,
    pub targets: Vec<TargetRef>,
    pub check: Option<HealthCheck>,
    /// Encoded in a section.
    #[serde(skip)]
    pub settings: BalancerSettings,
    /// Encoded in a section.
    #[serde(skip)]
    pub service: ServiceSettings,
    /// Encoded in a section.
    #[serde(skip)]
    pub advertising: Advertising,
    /// Encoded in a section.
    #[serde(skip)]
    pub fallback: Fallback,
    /// Encoded in a section.
    #[serde(skip)]
    pub maintenance: Maintenance,
    /// The user has not asked for `check`, so its failure on every backend stops no traffic. Encoded in a section.
    #[serde(skip)]
    pub has_default_check: bool,
}

/// One port of a VIP. Its `Vip::slot` is its position among the VIPs of all parts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VipRef {
    pub address: IpAddr,
    pub port: u16,
    pub protocol: u8,
    /// Name of the port in the object.
    pub name: String,
}

/// One backend of one VIP. A ring slot holds its position among the targets of all parts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TargetRef {
    /// Index into the part's `vips`.
    pub vip: u32,
    pub backend: IpAddr,
    /// Whether it has ring slots, because it is healthy and its weight is above 0.
    pub healthy: bool,
}

/// The port and timing of a health check. [`BalancerSettings::probe`] says what it does.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HealthCheck {
    pub port: u16,
    pub interval_ms: u64,
    pub timeout_ms: u64,
    pub rise: u32,
    pub fall: u32,
}

/// The rings, in the layouts of `sluice_abi`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BalancerTables {
    /// `[(VipKey, Vip)]`, sorted by key.
    #[serde(with = "serde_bytes")]
    pub vips: Vec<u8>,
    /// `[u32]`: target of each slot, or `NO_TARGET`.
    #[serde(with = "serde_bytes")]
    pub ring: Vec<u8>,
    /// `[Address]`: the backend of each target.
    #[serde(with = "serde_bytes")]
    pub targets: Vec<u8>,
}

impl BalancerPart {
    /// Returns whether the VIP at `address` has this port, alone or in a range.
    pub fn serves(&self, address: IpAddr, protocol: u8, port: u16) -> bool {
        (0..).zip(&self.vips).any(|(position, vip)| {
            let last_port = self.settings.end_port(position).unwrap_or(vip.port);
            vip.address == address && vip.protocol == protocol && (vip.port..=last_port).contains(&port)
        })
    }

    /// Whether the backend has slots, or is a spare node of a Service with the policy Cluster that the leader has not excluded.
    pub fn is_admitted(&self, target: &TargetRef) -> bool {
        // Only a Service with the policy Local has a health port.
        let is_cluster_service = self.settings.is_service && self.service.health_port == 0;
        target.healthy || (is_cluster_service && !self.fallback.excludes(target.backend))
    }

    /// Whether a client's new flows stay on the backend that has served it. With the policy Cluster, the whole slot stays instead.
    pub fn follows_clients(&self) -> bool {
        let is_local_service = self.settings.is_service && self.service.health_port != 0;
        is_local_service && self.settings.has_client_affinity && !self.service.without_tunnel
    }

    /// Returns the distinct addresses of its VIPs.
    pub fn addresses(&self) -> BTreeSet<IpAddr> {
        self.vips.iter().map(|vip| vip.address).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::{TCP, UDP};

    #[test]
    fn a_vip_serves_each_port_of_its_range() {
        let address = IpAddr::from([192, 0, 2, 1]);
        let vip = |port, protocol| VipRef { address, port, protocol, name: String::new() };
        let mut part = BalancerPart { vips: vec![vip(40, UDP), vip(50, TCP)], ..BalancerPart::default() };
        part.settings.end_ports = vec![(1, 53)];

        let tcp_ports: Vec<u16> = (0..100).filter(|port| part.serves(address, TCP, *port)).collect();
        assert_eq!(tcp_ports, [50, 51, 52, 53]);
        assert!(part.serves(address, UDP, 40));
        assert!(!part.serves(address, UDP, 53));
        assert!(!part.serves(IpAddr::from([192, 0, 2, 2]), TCP, 53));
    }
}
