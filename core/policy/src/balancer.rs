//! A validated layer-4 load balancer.

use std::net::IpAddr;
use std::ops::RangeInclusive;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use sluice_plan::protocol::TCP;

use crate::selection::{Interfaces, NodeSelector, ObjectRef};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Balancer {
    pub object: ObjectRef,
    /// `metadata.creationTimestamp` in Unix seconds. If two load balancers claim one address, the older one wins.
    pub created: i64,
    pub nodes: NodeSelector,
    pub interfaces: Interfaces,
    pub addresses: Vec<IpAddr>,
    pub ports: Vec<VipPort>,
    pub backends: Vec<Backend>,
    /// The ring size, a power of two.
    pub slots: u32,
    pub health_check: Option<HealthCheck>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub options: BalancerOptions,
}

/// The optional settings. The defaults are neither stored nor hashed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct BalancerOptions {
    /// The Service, in the balancer's namespace, whose endpoints determine the backends. They are then nodes.
    pub service: Option<String>,
    pub tunnel: Tunnel,
    /// Hash the client's address only, so that all its connections reach one backend.
    pub client_affinity: bool,
    pub draining: Draining,
    /// The limit on new flows. Its total is for all backends together.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub capacity: Option<sluice_plan::FlowLimit>,
    /// The requests per second of all backends together.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub request_capacity: Option<u32>,
    /// The open TCP connections of one source on each backend.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub connections_per_source: Option<u32>,
    /// The user has turned the default check of static backends off.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_unchecked: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Tunnel {
    #[default]
    Ipip,
    Gue,
    /// The receiving node hands the packet to its own kube-proxy.
    None,
}

/// How long a backend keeps its flows after their ring slot has moved. Zero moves them at once.
///
/// The defaults stand for timeouts that the user has not set.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Draining {
    pub tcp: Duration,
    pub udp: Duration,
}

impl Default for Draining {
    fn default() -> Draining {
        Draining { tcp: Duration::from_mins(15), udp: Duration::from_secs(30) }
    }
}

impl Balancer {
    /// Whether nodes check its backends. The nodes of a Service get a tunnel check by default.
    pub fn is_checked(&self) -> bool {
        self.health_check.is_some() || self.options.service.is_some() || self.default_check_port().is_some()
    }

    /// Returns the TCP port at which nodes check static backends without a `health_check`.
    ///
    /// A range does not count, because a server often opens its ports only on demand.
    pub fn default_check_port(&self) -> Option<u16> {
        if self.health_check.is_some() || self.options.service.is_some() || self.options.is_unchecked {
            return None;
        }
        let single = self.ports.iter().find(|port| port.protocol == TCP && port.end_port.is_none())?;
        Some(single.port)
    }

    /// Returns the backends that serve a VIP: those of its IP family, and those of a family without a VIP. If there is no
    /// backend of the VIP's family, all serve it.
    pub fn backends_of(&self, vip: IpAddr) -> impl Iterator<Item = &Backend> {
        let has_vip_family = move |address: IpAddr| address.is_ipv4() == vip.is_ipv4();
        let all_backends_serve = self.addresses.iter().all(|address| has_vip_family(*address))
            || !self.backends.iter().any(|backend| has_vip_family(backend.address));
        self.backends.iter().filter(move |backend| all_backends_serve || has_vip_family(backend.address))
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VipPort {
    pub name: String,
    /// The IP protocol number: 6 for TCP or 17 for UDP.
    pub protocol: u8,
    pub port: u16,
    /// The last port of a range, above `port`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub end_port: Option<u16>,
}

impl VipPort {
    pub fn range(&self) -> RangeInclusive<u16> {
        self.port..=self.end_port.unwrap_or(self.port)
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Backend {
    pub address: IpAddr,
    /// A backend with weight 0 gets no ring slots.
    pub weight: u16,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HealthCheck {
    pub port: u16,
    pub interval: Duration,
    pub timeout: Duration,
    /// Consecutive successes after which a backend is healthy.
    pub rise: u32,
    /// Consecutive failures after which a backend is unhealthy.
    pub fall: u32,
    #[serde(default, skip_serializing_if = "is_default")]
    pub probe: Probe,
}

/// The protocol and request of a health check.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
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
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}
