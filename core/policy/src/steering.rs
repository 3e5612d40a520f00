//! The settings of the actions Redirect and Shape, and the rules that steer packets to a NIC's queues.

use std::fmt;

use arrayvec::ArrayString;
use ipnet::IpNet;
use serde::{Deserialize, Serialize};

/// Stored inline, which keeps [`Action`](crate::Action) `Copy`.
pub type TargetName = ArrayString<63>;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Redirect {
    pub target: RedirectTarget,
    /// Whether packets are dropped rather than passed while the target is missing.
    pub fallback_drops: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RedirectTarget {
    Interface(TargetName),
    Socket(TargetName),
}

impl fmt::Display for RedirectTarget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            RedirectTarget::Interface(name) => write!(f, "interface {name}"),
            RedirectTarget::Socket(name) => write!(f, "socket {name}"),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Shape {
    pub bytes_per_second: u64,
    pub queue_bytes: u32,
}

/// A field that is `None` matches everything. The addresses are of one family.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SteeringRule {
    pub name: String,
    pub queue: u16,
    pub protocol: u8,
    pub source: Option<IpNet>,
    pub destination: Option<IpNet>,
    pub source_port: Option<u16>,
    pub destination_port: Option<u16>,
}
