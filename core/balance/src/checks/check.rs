//! The description of a health check, and its result.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use sluice_plan::Probe;

use super::tunnel::Tunnel;

pub type Checks = BTreeMap<CheckId, Check>;

/// A check keeps its state for as long as its id is wanted, even if its route or its settings change.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct CheckId {
    /// The balancer's uid, or a name for a check that several balancers share.
    pub policy: String,
    pub backend: IpAddr,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Check {
    pub probe: Probe,
    pub route: Route,
    pub interval: Duration,
    pub timeout: Duration,
    /// Consecutive successes that make an unhealthy backend healthy.
    pub rise: u32,
    /// Consecutive failures that make a backend unhealthy.
    pub fall: u32,
    /// Once the backend's health is known, this replaces both `interval` and `timeout`.
    pub pace: Option<Duration>,
}

/// The way that a check takes to its backend.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Route {
    /// The route is not known yet, or this node cannot run the check. The check reports nothing.
    Unknown,
    /// The check passes without sending anything.
    Pass,
    /// The check fails with this message.
    Fail(String),
    /// The probe uses a kernel socket.
    Direct(SocketAddr),
    /// The probe goes through the tunnel to the VIP.
    Tunnel(Tunnel),
    /// The probe uses a kernel socket, and the backend must also answer a SYN through the tunnel.
    DirectAndTunnel(SocketAddr, Tunnel),
    /// The backend's XDP program must answer a ping through the tunnel, and its reply from the VIP must arrive.
    Ping(Tunnel),
    /// A SYN through each tunnel must get a reply from its VIP, sent by the backend's XDP program or its TCP stack. Without
    /// `has_tcp` a pong suffices, because a stateful firewall passes UDP replies.
    Exchange { ways: Vec<Tunnel>, has_tcp: bool },
}

/// The state of one backend of one balancer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Health {
    pub policy: String,
    pub address: IpAddr,
    pub healthy: bool,
    /// The latest failure of an unhealthy backend.
    pub detail: String,
    pub cause: Cause,
    /// The [`proxy`](sluice_abi::proxy) flags of the backend's last pong.
    pub proxies: Option<u16>,
    /// The [`strays`](crate::strays) of that pong.
    pub strays: Option<u64>,
}

/// The contents of a backend's pong. A field is `None` if the pong lacks it or it is malformed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Pong {
    pub proxies: Option<u16>,
    pub strays: Option<u64>,
}

impl Health {
    pub(crate) fn check_id(&self) -> CheckId {
        CheckId { policy: self.policy.clone(), backend: self.address }
    }

    /// Whether a direct check failed before it had a connection.
    pub fn cannot_connect(&self) -> bool {
        self.cause == Cause::NoConnection
    }
}

/// The result of a failed attempt.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Failure {
    pub cause: Cause,
    /// Only for people. It omits local ports, so it stays the same while the fault does.
    pub message: String,
}

/// The kinds of failure that decisions tell apart.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Cause {
    /// A direct check got no connection.
    NoConnection,
    /// An exchange failed, although the backend answers this node in another way.
    ExchangeLost,
    #[default]
    Other,
}

impl From<String> for Failure {
    fn from(message: String) -> Failure {
        Failure { cause: Cause::Other, message }
    }
}
