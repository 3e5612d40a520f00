//! The rules that a node can arm.

use std::net::IpAddr;

use ipnet::IpNet;
use serde::{Deserialize, Serialize};
use sluice_plan::protocol::{ICMP, ICMPV6, TCP, UDP};
use sluice_plan::{Approval, Load, Rejection, Standby, StandbyDefence};
use sluice_policy::pattern::Connection;

use crate::mine::{
    ACK, Condition, Conditions, DNS_PORT, Field, Fragment, PSH, Packet, Pattern, RST, ReactionCounts, SYN,
};

/// The vector of a limit for requests.
pub const REQUESTS_VECTOR: &str = "requests";

/// Returns the echo requests per second that pass during a flood, for a threshold in packets per second.
pub fn echo_limit(threshold: u64) -> u64 {
    (threshold / 50).max(1)
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Rule {
    pub target: IpNet,
    pub traffic: Traffic,
}

/// A `port` is a destination port, and `None` means any. Reports contain the names of the variants.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Traffic {
    Syns {
        port: Option<u16>,
    },
    SynAcks,
    /// Any other TCP segments.
    Segments {
        port: Option<u16>,
    },
    /// UDP from the port of a reflector.
    Replies {
        source_port: Option<u16>,
    },
    /// The later fragments of UDP datagrams.
    Fragments,
    /// UDP at a port that answers its clients.
    Junk {
        port: u16,
    },
    /// The same from a few sources that are no clients.
    HeavySources {
        port: u16,
    },
    /// UDP at a name server that also answers over TCP.
    Queries,
    /// UDP at ports without a receiver.
    ClosedPorts {
        port: Option<u16>,
    },
    EchoRequests,
    /// An IP protocol without a receiver.
    Protocol(u8),
    /// SYNs or datagrams beyond a service's capacity.
    NewFlows {
        protocol: u8,
        port: u16,
    },
    /// Requests on open flows beyond a service's capacity.
    Requests {
        protocol: u8,
        port: u16,
    },
    /// Only the agents of release 0.7.0 report it: the requests of listed sources, beyond a usual client's rate.
    FairShare {
        protocol: u8,
        port: u16,
    },
}

impl Traffic {
    pub fn defence(self) -> StandbyDefence {
        match self {
            Traffic::Syns { .. } => StandbyDefence::SynChallenge,
            Traffic::SynAcks | Traffic::Segments { .. } => StandbyDefence::OutOfStateTcp,
            Traffic::Replies { .. } | Traffic::Fragments | Traffic::Junk { .. } => {
                StandbyDefence::UnrequestedUdp
            }
            Traffic::ClosedPorts { .. } | Traffic::Protocol(_) => StandbyDefence::NoReceiver,
            Traffic::HeavySources { .. } | Traffic::FairShare { .. } => StandbyDefence::HeavySources,
            Traffic::Queries => StandbyDefence::DnsTruncation,
            Traffic::EchoRequests => StandbyDefence::EchoLimit,
            Traffic::NewFlows { .. } | Traffic::Requests { .. } => StandbyDefence::Capacity,
        }
    }

    /// Returns which flows the rule drops. The challenge and the limit drop by other means.
    pub fn connection(self) -> Option<Connection> {
        match self {
            Traffic::Syns { .. }
            | Traffic::EchoRequests
            | Traffic::NewFlows { protocol: TCP, .. }
            | Traffic::Requests { .. }
            | Traffic::FairShare { .. } => None,
            // Among many ports, the node may overlook a receiver. Its clients then get in with their retry.
            Traffic::Segments { .. }
            | Traffic::Junk { .. }
            | Traffic::Queries
            | Traffic::ClosedPorts { port: None } => Some(Connection::Unknown),
            _ => Some(Connection::Unrequested),
        }
    }

    pub fn port(self) -> Option<u16> {
        match self {
            Traffic::Syns { port } | Traffic::Segments { port } | Traffic::ClosedPorts { port } => port,
            Traffic::Junk { port }
            | Traffic::HeavySources { port }
            | Traffic::NewFlows { port, .. }
            | Traffic::Requests { port, .. }
            | Traffic::FairShare { port, .. } => Some(port),
            Traffic::Queries => Some(DNS_PORT),
            _ => None,
        }
    }

    pub fn source_port(self) -> Option<u16> {
        if let Traffic::Replies { source_port } = self { source_port } else { None }
    }

    /// Returns the kind of a packet, without ports. All UDP with ports counts as [`Traffic::ClosedPorts`].
    pub(super) fn of(packet: &Packet) -> Option<Traffic> {
        let is_echo = || {
            matches!(
                Field::Icmp.read(packet).map(|both| (packet.protocol(), both >> 8)),
                Some((ICMP, 8) | (ICMPV6, 128))
            )
        };
        match packet.protocol() {
            UDP if packet.fragment == Fragment::Later => Some(Traffic::Fragments),
            _ if packet.fragment == Fragment::Later || !packet.has_protocol => None,
            UDP => packet.destination_port().map(|_| Traffic::ClosedPorts { port: None }),
            TCP => Field::TcpFlags(SYN | RST | ACK).read(packet).map(|flags| match flags as u8 {
                SYN => Traffic::Syns { port: None },
                flags if flags == SYN | ACK => Traffic::SynAcks,
                _ => Traffic::Segments { port: None },
            }),
            ICMP | ICMPV6 => is_echo().then_some(Traffic::EchoRequests),
            other => Some(Traffic::Protocol(other)),
        }
    }

    pub(super) fn vector(self) -> &'static str {
        match self {
            Traffic::Syns { .. } => "syn-challenge",
            Traffic::SynAcks => "unrequested-syn-ack",
            Traffic::Segments { .. } => "out-of-state-tcp",
            Traffic::Replies { .. } => "unrequested-udp",
            Traffic::Fragments => "unrequested-fragments",
            Traffic::Junk { .. } => "unknown-udp",
            Traffic::Queries => "dns-truncation",
            Traffic::HeavySources { .. } | Traffic::FairShare { .. } => "heavy-sources",
            Traffic::ClosedPorts { .. } | Traffic::Protocol(_) => "no-receiver",
            Traffic::EchoRequests => "echo-limit",
            Traffic::NewFlows { .. } => "new-flows",
            Traffic::Requests { .. } => REQUESTS_VECTOR,
        }
    }
}

impl Rule {
    /// Returns the rule that limits this load at the packet's service.
    pub(super) fn for_service(packet: &Packet, load: Load) -> Option<Rule> {
        let protocol = packet.protocol();
        let port = packet.destination_port()?;
        let traffic = match load {
            Load::NewFlows => Traffic::NewFlows { protocol, port },
            Load::Requests => Traffic::Requests { protocol, port },
        };
        Some(Rule { target: packet.destination().into(), traffic })
    }

    /// Returns the rule for the new flows at the same port.
    pub(super) fn new_flows(&self) -> Rule {
        let port = self.traffic.port().unwrap_or_default();
        Rule { traffic: Traffic::NewFlows { protocol: self.protocol(), port }, ..*self }
    }

    /// Whether the node may arm this defence without a limit, and not only propose it.
    pub(super) fn is_approved(&self, settings: &Standby) -> bool {
        let Rule { target, traffic } = self;
        let is_approved = |approval: &Approval| {
            approval.target.contains(target)
                && approval.vector == traffic.vector()
                && approval.destination_port.is_none_or(|port| traffic.port() == Some(port))
        };
        settings.is_automatic() || settings.guard.approvals.iter().any(is_approved)
    }

    /// Returns the traffic that it counts, if it enforces a capacity.
    pub fn load(&self) -> Option<Load> {
        match self.traffic {
            Traffic::NewFlows { .. } => Some(Load::NewFlows),
            Traffic::Requests { .. } => Some(Load::Requests),
            _ => None,
        }
    }

    pub fn is_capacity(&self) -> bool {
        self.load().is_some()
    }

    pub fn protocol(&self) -> u8 {
        match self.traffic {
            Traffic::Syns { .. } | Traffic::SynAcks | Traffic::Segments { .. } => TCP,
            Traffic::EchoRequests if self.target.addr().is_ipv4() => ICMP,
            Traffic::EchoRequests => ICMPV6,
            Traffic::Protocol(number)
            | Traffic::NewFlows { protocol: number, .. }
            | Traffic::Requests { protocol: number, .. }
            | Traffic::FairShare { protocol: number, .. } => number,
            _ => UDP,
        }
    }

    /// Whether the rule tests the packet, if its flow is unknown. A rule for closed ports also leaves out the open ones. A capacity
    /// tests none.
    pub(super) fn matches(&self, packet: &Packet) -> bool {
        let kind = match self.traffic {
            Traffic::Syns { .. } => Traffic::Syns { port: None },
            Traffic::Segments { .. } => Traffic::Segments { port: None },
            Traffic::Replies { .. }
            | Traffic::Junk { .. }
            | Traffic::HeavySources { .. }
            | Traffic::Queries
            | Traffic::ClosedPorts { .. } => Traffic::ClosedPorts { port: None },
            other => other,
        };
        let (source_port, port) = (packet.source_port(), packet.destination_port());
        self.target.contains(&packet.destination())
            && Traffic::of(packet) == Some(kind)
            && self.traffic.port().is_none_or(|own| port == Some(own))
            && self.traffic.source_port().is_none_or(|own| source_port == Some(own) && port != source_port)
    }

    pub(super) fn overlaps(&self, net: &IpNet) -> bool {
        self.target.contains(net) || net.contains(&self.target)
    }

    /// Whether the rule could drop traffic that a user has let through.
    pub(super) fn is_rejected(&self, rejection: &Rejection) -> bool {
        self.overlaps(&rejection.target)
            && rejection.protocol.is_none_or(|protocol| protocol == self.protocol())
            && rejection
                .destination_port
                .zip(self.traffic.port())
                .is_none_or(|(rejected, own)| rejected == own)
    }

    /// Describes the rule in the terms of a mitigation.
    pub fn pattern(&self, banned: Vec<IpAddr>, attack: &[Packet], reactions: ReactionCounts) -> Pattern {
        let is_ipv4 = self.target.addr().is_ipv4();
        let own = match self.traffic {
            Traffic::Syns { .. } | Traffic::NewFlows { protocol: TCP, .. } => {
                Some(Condition::equal(Field::TcpFlags(SYN | ACK | RST), SYN))
            }
            Traffic::Requests { protocol: TCP, .. } => {
                Some(Condition::equal(Field::TcpFlags(SYN | RST | PSH), PSH))
            }
            Traffic::SynAcks => Some(Condition::equal(Field::TcpFlags(SYN | ACK), SYN | ACK)),
            Traffic::Segments { .. } => Some(Condition::equal(Field::TcpFlags(SYN), 0u8)),
            Traffic::Fragments => Some(Condition::equal(Field::Fragment, Fragment::Later as u8)),
            Traffic::EchoRequests => {
                Some(Condition::equal(Field::Icmp, if is_ipv4 { 8u16 << 8 } else { 128 << 8 }))
            }
            _ => self.traffic.source_port().map(|port| Condition::equal(Field::SourcePort, port)),
        };
        let family = Condition::equal(Field::Family, if is_ipv4 { 4u8 } else { 6 });
        let port = self.traffic.port().map(|port| Condition::equal(Field::DestinationPort, port));
        let conditions: Conditions = [family, Condition::equal(Field::Protocol, self.protocol())]
            .into_iter()
            .chain(own)
            .chain(port)
            .collect();
        let (defence, connection) = (self.traffic.defence().into(), self.traffic.connection());
        Pattern::of_standby(self.traffic.vector(), conditions, defence, connection, banned, attack, reactions)
    }
}
