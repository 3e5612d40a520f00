//! The contents of the plan sections `bgp` and `bgp-options`. Plans encode these types by field position, and the stored index by field name.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

use crate::FlowRule;

/// One version of an XdpBgpPeer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BgpPart {
    pub name: String,
    pub uid: String,
    pub generation: i64,
    pub settings: BgpSettings,
    /// Encoded in its own section.
    #[serde(skip)]
    pub options: BgpOptions,
}

/// The entry of a peer in the `bgp-options` section. The default needs no section.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct BgpOptions {
    /// The node connects from its address in this prefix.
    pub source: Option<IpNet>,
    /// The standard and the large communities of FlowSpec rules, in place of the peer's.
    pub flow_communities: Option<(Vec<u32>, Vec<[u32; 3]>)>,
}

impl BgpOptions {
    pub fn is_default(&self) -> bool {
        *self == BgpOptions::default()
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BgpSettings {
    pub address: SocketAddr,
    pub asn: u32,
    pub local_asn: u32,
    /// The name of the file with the password. The password itself is never stored.
    pub password_key: Option<String>,
    pub multihop: bool,
    pub hold_time: Duration,
    pub graceful_restart: Option<Duration>,
    /// The interval and the multiplier.
    pub bfd: Option<(Duration, u8)>,
    /// Empty for all VIPs.
    pub cidrs: Vec<IpNet>,
    /// The addresses of the pools that do not choose this peer.
    pub excluded: Vec<IpNet>,
    pub communities: Vec<u32>,
    pub large_communities: Vec<[u32; 3]>,
    pub local_preference: Option<u32>,
    /// The node is cordoned, so a stopping agent probably means a shutdown.
    pub withdraws_on_exit: bool,
    pub takes_vips: bool,
    pub takes_flow_rules: bool,
    pub takes_blackholes: bool,
    /// The index adds those that name this peer.
    pub announcements: Vec<Announcement>,
}

/// One filter's or mitigation's request that the router drop traffic.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Announcement {
    pub uid: String,
    /// Changes with `discard`.
    pub generation: i64,
    /// The agent withdraws it at this time, in Unix milliseconds.
    pub deadline: Option<i64>,
    pub discard: Discard,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Discard {
    Flows(Vec<FlowRule>),
    Blackhole { address: IpAddr, communities: Vec<u32>, large_communities: Vec<[u32; 3]> },
}

impl BgpSettings {
    /// Whether the peer should get a route to this VIP.
    pub fn covers(&self, vip: IpAddr) -> bool {
        let has_vip = |cidrs: &[IpNet]| cidrs.iter().any(|cidr| cidr.contains(&vip));
        self.takes_vips && (self.cidrs.is_empty() || has_vip(&self.cidrs)) && !has_vip(&self.excluded)
    }

    pub fn takes(&self, discard: &Discard) -> bool {
        match discard {
            Discard::Flows(_) => self.takes_flow_rules,
            Discard::Blackhole { .. } => self.takes_blackholes,
        }
    }
}
