//! The `balancing` and `services` sections: the settings of a load balancer that the frozen plan body cannot express.

use std::net::IpAddr;

use serde::{Deserialize, Serialize};

/// The entry of a load balancer in the `balancing` section. The default needs no section.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BalancerSettings {
    /// The backends are nodes on which kube-proxy handles the VIP, so they do not hold it.
    pub is_service: bool,
    pub is_gue: bool,
    /// Hash the client's address only.
    pub has_client_affinity: bool,
    /// Some backend serves a VIP of the other IP family.
    pub mixes_families: bool,
    /// What [`BalancerPart::check`](crate::BalancerPart::check) does.
    pub probe: Probe,
    /// The port ranges: a position in the part's VIPs, and the last port.
    pub end_ports: Vec<(u32, u16)>,
    /// Ring slots whose earlier backends may still have flows.
    pub drains: Vec<Drain>,
    /// The backends whose agent returns packets of unknown connections, sorted. Empty without `drains`.
    pub agents: Vec<IpAddr>,
}

/// The entry of a Service in the `services` section. The default needs no section.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceSettings {
    /// The receiving node hands every packet to its own kube-proxy.
    pub without_tunnel: bool,
    /// `spec.healthCheckNodePort`, which only a Service with the policy Local has. Otherwise 0.
    pub health_port: u16,
    /// Unused. Stored plans have a value at this position.
    pub unused_number: u32,
    /// No endpoint takes new connections, so kube-proxy refuses them.
    pub is_empty: bool,
    /// Unused. Stored plans have a value at this position.
    pub unused_flag: bool,
}

/// The slots of one ring that have the same earlier backends.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Drain {
    /// Position in the part's VIPs.
    pub vip: u32,
    /// One to three backends, the newest first. Each is a target of the VIP.
    pub previous: Vec<IpAddr>,
    pub slots: Vec<u32>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Probe {
    /// Opens a connection.
    #[default]
    Tcp,
    /// Sends a GET request and expects a status from 200 to 399. An empty `host` stands for the address.
    Http { path: String, host: String, tls: bool },
    /// Calls `grpc.health.v1.Health/Check` and expects `SERVING`.
    Grpc { service: String, tls: bool },
    /// Sends a datagram and expects a reply that contains `expect`.
    Udp { send: Vec<u8>, expect: Vec<u8> },
    /// Expects the backend's XDP program to answer a ping through the tunnel. The check's port is unused.
    Tunnel,
}

impl BalancerSettings {
    /// Returns the last port of the VIP at this position, if it has a range.
    pub fn end_port(&self, vip: u32) -> Option<u16> {
        self.end_ports.iter().find(|(position, _)| *position == vip).map(|(_, port)| *port)
    }
}
