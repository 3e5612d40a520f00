//! The defences that a node may arm by itself. The fields are encoded by position in the plan section `standby/1`.

use std::net::IpAddr;
use std::ops::RangeInclusive;

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

/// The settings of one XdpProtection.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Standby {
    /// The protection's uid.
    pub protection: String,
    pub defences: Vec<StandbyDefence>,
    /// Empty means every destination.
    pub targets: Vec<IpNet>,
    /// A flood exceeds one of these two rates on this node.
    pub packets_per_second: u64,
    pub bits_per_second: u64,
    pub hold_down_ms: u64,
    pub never_drop: Vec<IpNet>,
    /// Names of the plan's address sets whose members no rule drops.
    pub exempt_sets: Vec<String>,
    pub rejections: Vec<Rejection>,
    /// The node's own budget. The leader may get fewer of these samples.
    pub samples_per_second: u32,
    /// The stated capacities for new flows.
    pub capacities: Vec<Capacity>,
    /// The node only reports an excess over `capacities`.
    pub needs_approval: bool,
    /// The limits for new flows that users have approved.
    pub approved: Vec<Capacity>,
    /// Encoded in the section `standby-guard/1`.
    #[serde(skip)]
    pub guard: GuardSettings,
    /// Encoded in the section `standby-limits/1`.
    #[serde(skip)]
    pub limits: LimitSettings,
    /// Encoded in the section `standby-connections/1`.
    #[serde(skip)]
    pub connection_limits: Vec<ConnectionLimit>,
}

/// The TCP connections that one source may keep open at each of these addresses and ports.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConnectionLimit {
    pub target: IpNet,
    pub ports: RangeInclusive<u16>,
    pub per_source: u32,
}

/// The entry of a protection in the `standby-limits` section. A default protection has none, unless a user has approved a limit for requests.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LimitSettings {
    /// The capacities for requests that users have stated, and those that they have approved.
    pub requests: Vec<Capacity>,
    pub approved_requests: Vec<Capacity>,
    /// The limits that nodes have armed under `fairShare: Auto`. They apply to a restarted agent and to other nodes too.
    ///
    /// For a capacity with [`Capacity::shares`], an entry says that the backends exceed it. Each then gets its share of the entry's rate.
    pub automatic: Vec<(Load, Capacity)>,
    /// The services whose automatic limit a user has rejected.
    pub rejected: Vec<Rejection>,
}

/// The traffic that a capacity counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Load {
    NewFlows,
    /// The small packets with data on the flows that the node answers.
    Requests,
}

impl std::fmt::Display for Load {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Load::NewFlows => "new flows",
            Load::Requests => "requests",
        })
    }
}

/// The entry of a protection in the `standby-guard` section. A default protection without a flood has none.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GuardSettings {
    /// The defences that are turned off, as far as [`Standby::defences`] does not show that.
    pub disabled: Vec<StandbyDefence>,
    /// The targets of thinly spread floods, each with the divisor of its thresholds.
    pub lowered: Vec<(IpNet, u32)>,
    pub approvals: Vec<Approval>,
}

/// A defence that a node has proposed and a user has approved.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Approval {
    pub target: IpNet,
    pub defence: StandbyDefence,
    pub vector: String,
    /// `None` means any.
    pub destination_port: Option<u16>,
}

impl Standby {
    /// Whether the node arms defences without an approval.
    pub fn is_automatic(&self) -> bool {
        !self.needs_approval && !self.defences.is_empty()
    }

    /// Whether the node may arm or propose the defence.
    pub fn uses(&self, defence: StandbyDefence) -> bool {
        if self.guard.disabled.contains(&defence) {
            return false;
        }
        // An automatic protection turns a defence off by leaving it out of `defences`, if that list can contain it.
        let is_left_out = StandbyDefence::LISTED.contains(&defence) && !self.defences.contains(&defence);
        !(self.is_automatic() && is_left_out)
    }

    /// Yields the defences that the node may arm for some target. Each has a counter.
    pub fn armable(&self) -> impl Iterator<Item = StandbyDefence> {
        StandbyDefence::ALL.into_iter().filter(|defence| self.may_arm(*defence))
    }

    fn may_arm(&self, defence: StandbyDefence) -> bool {
        if self.defences.contains(&defence) {
            return true;
        }
        (self.is_automatic() || self.is_approved(defence)) && self.uses(defence)
    }

    /// Whether a user has approved the defence for some target. An approved limit for new flows also approves DNS truncation.
    fn is_approved(&self, defence: StandbyDefence) -> bool {
        self.guard.approvals.iter().any(|approval| approval.defence == defence)
            || (defence == StandbyDefence::DnsTruncation && !self.approved.is_empty())
    }

    /// Leaves each capacity with only this node's share. A node with none of the backends' addresses takes the largest.
    #[must_use]
    pub fn for_node(mut self, is_own: impl Fn(IpAddr) -> bool) -> Standby {
        for Capacity { shares, .. } in self.capacities.iter_mut().chain(&mut self.limits.requests) {
            let own = shares.iter().copied().max_by_key(|(backend, share)| (is_own(*backend), *share));
            *shares = Vec::from_iter(own);
        }
        self
    }
}

/// The limit applies to each address and port separately, and to the flows that this node serves.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Capacity {
    pub target: IpNet,
    pub protocol: u8,
    pub ports: RangeInclusive<u16>,
    pub limit: FlowLimit,
    /// If a load balancer has several backends, the part of `limit` that each gets while they exceed it together.
    #[serde(rename = "smaller_shares")]
    pub shares: Vec<(IpAddr, u32)>,
}

impl Capacity {
    pub fn covers(&self, address: IpAddr, protocol: u8, port: u16) -> bool {
        self.protocol == protocol && self.ports.contains(&port) && self.target.contains(&address)
    }
}

/// New flows or requests per second. Reports and records contain its JSON.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct FlowLimit {
    pub per_second: u32,
    /// For one IPv4 address or one IPv6 /64.
    pub per_source: Option<u32>,
}

impl FlowLimit {
    /// Returns the limit that satisfies both.
    #[must_use]
    pub fn lowest(self, other: FlowLimit) -> FlowLimit {
        FlowLimit {
            per_second: self.per_second.min(other.per_second),
            per_source: self.per_source.into_iter().chain(other.per_source).min(),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum StandbyDefence {
    SynChallenge,
    OutOfStateTcp,
    UnrequestedUdp,
    NoReceiver,
    EchoLimit,
    Capacity,
    HeavySources,
    DnsTruncation,
}

impl StandbyDefence {
    pub const ALL: [StandbyDefence; 8] = {
        let [a, b, c, d, e, f] = StandbyDefence::LISTED;
        [a, b, c, d, e, f, StandbyDefence::HeavySources, StandbyDefence::DnsTruncation]
    };

    /// The defences that [`Standby::defences`] can contain. [`GuardSettings::disabled`] switches the others.
    pub const LISTED: [StandbyDefence; 6] = [
        StandbyDefence::SynChallenge,
        StandbyDefence::OutOfStateTcp,
        StandbyDefence::UnrequestedUdp,
        StandbyDefence::NoReceiver,
        StandbyDefence::EchoLimit,
        StandbyDefence::Capacity,
    ];

    /// Returns the name of the protection's counter for the packets that this defence drops.
    pub const fn counter(self) -> &'static str {
        match self {
            StandbyDefence::SynChallenge => "syn-challenge",
            StandbyDefence::OutOfStateTcp => "out-of-state-tcp",
            StandbyDefence::UnrequestedUdp => "unrequested-udp",
            StandbyDefence::NoReceiver => "no-receiver",
            StandbyDefence::EchoLimit => "echo-limit",
            StandbyDefence::Capacity => "capacity",
            StandbyDefence::HeavySources => "heavy-sources",
            StandbyDefence::DnsTruncation => "dns-truncation",
        }
    }
}

/// Traffic whose mitigation a user has rejected. The node arms no rule against it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rejection {
    pub target: IpNet,
    /// `None` means any, here and for the port.
    pub protocol: Option<u8>,
    pub destination_port: Option<u16>,
}

impl Rejection {
    /// `port` is `None` for a packet without ports.
    pub fn covers(&self, address: IpAddr, protocol: u8, port: Option<u16>) -> bool {
        self.target.contains(&address)
            && self.protocol.is_none_or(|rejected| rejected == protocol)
            && self.destination_port.is_none_or(|rejected| port == Some(rejected))
    }
}
