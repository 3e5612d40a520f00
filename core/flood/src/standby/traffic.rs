//! The kinds of rule that a node can arm, and how the data plane applies each. The modules in `defences` decide when.

use serde::{Deserialize, Serialize};
use sluice_abi::armed_action::{CAPACITY, CHALLENGE, DROP_UNKNOWN, DROP_UNREQUESTED, LIMIT};
use sluice_abi::armed_flags::{
    CLOSED_PORTS, DIFFERENT_PORTS, LISTED_SOURCES, SLOW_TRICKLE, SPARES_REGULARS, TRUNCATES,
};
use sluice_abi::packet_class::{self, ECHO_REQUEST, LATER_FRAGMENT, OTHER, REQUEST, SEGMENT, SYN, SYN_ACK};
use sluice_plan::StandbyDefence::{
    self, Capacity, DnsTruncation, EchoLimit, HeavySources, NoReceiver, OutOfStateTcp, SynChallenge,
    UnrequestedUdp,
};
use sluice_plan::protocol::{ICMP, ICMPV6, TCP, UDP};

use crate::mine::{self, DNS_PORT, Field, Fragment, Packet, icmp_type_of};

/// The vector of a limit for requests.
pub const REQUESTS_VECTOR: &str = "requests";
/// The vector of a limit for each source's connections.
pub const CONNECTIONS_VECTOR: &str = "open-connections";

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
    /// Junk from a few sources that are no clients.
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
    /// The SYNs of the sources that have as many connections as a capacity allows.
    Connections {
        port: u16,
    },
    /// Requests on open flows beyond a service's capacity.
    Requests {
        protocol: u8,
        port: u16,
    },
}

/// The packets that a rule matches, and its treatment of them.
#[derive(Clone, Copy, Debug)]
pub struct Description {
    /// The name in records and approvals.
    pub vector: &'static str,
    /// The setting that turns it off, and the counter of its drops.
    pub switch: StandbyDefence,
    /// `ICMP` stands for ICMPv6 too.
    pub protocol: u8,
    /// One of [`packet_class`].
    pub class: u8,
    pub port: Option<u16>,
    pub source_port: Option<u16>,
    /// One of [`sluice_abi::armed_action`].
    pub action: u32,
    /// Bits of [`sluice_abi::armed_flags`].
    pub flags: u32,
}

impl Traffic {
    pub fn description(self) -> Description {
        let tcp = |vector, switch, class, action| Description::new(vector, switch, TCP, class, action);
        let udp = |vector, switch, action| Description::new(vector, switch, UDP, OTHER, action);
        match self {
            Traffic::Syns { port } => tcp("syn-challenge", SynChallenge, SYN, CHALLENGE).at_port(port),
            Traffic::SynAcks => tcp("unrequested-syn-ack", OutOfStateTcp, SYN_ACK, DROP_UNREQUESTED),
            Traffic::Segments { port } => {
                tcp("out-of-state-tcp", OutOfStateTcp, SEGMENT, DROP_UNKNOWN).at_port(port)
            }
            Traffic::Replies { source_port } => Description {
                source_port,
                ..udp("unrequested-udp", UnrequestedUdp, DROP_UNREQUESTED).with_flags(DIFFERENT_PORTS)
            },
            Traffic::Fragments => Description::new(
                "unrequested-fragments",
                UnrequestedUdp,
                UDP,
                LATER_FRAGMENT,
                DROP_UNREQUESTED,
            ),
            Traffic::Junk { port } => udp("unknown-udp", UnrequestedUdp, DROP_UNKNOWN)
                .at_port(port)
                .with_flags(SPARES_REGULARS | SLOW_TRICKLE),
            Traffic::HeavySources { port } => udp("heavy-sources", HeavySources, DROP_UNREQUESTED)
                .at_port(port)
                .with_flags(LISTED_SOURCES | SPARES_REGULARS | SLOW_TRICKLE),
            Traffic::Queries => udp("dns-truncation", DnsTruncation, DROP_UNKNOWN)
                .at_port(DNS_PORT)
                .with_flags(TRUNCATES | SPARES_REGULARS),
            // Among many ports, the node may overlook a receiver. Its clients then get in with their retry.
            Traffic::ClosedPorts { port: None } => {
                udp("no-receiver", NoReceiver, DROP_UNKNOWN).with_flags(CLOSED_PORTS)
            }
            Traffic::ClosedPorts { port } => udp("no-receiver", NoReceiver, DROP_UNREQUESTED).at_port(port),
            Traffic::EchoRequests => Description::new("echo-limit", EchoLimit, ICMP, ECHO_REQUEST, LIMIT),
            Traffic::Protocol(protocol) => {
                Description::new("no-receiver", NoReceiver, protocol, OTHER, DROP_UNREQUESTED)
            }
            Traffic::NewFlows { protocol, port } => {
                let class = if protocol == TCP { SYN } else { OTHER };
                Description::new("new-flows", Capacity, protocol, class, CAPACITY).at_port(port)
            }
            Traffic::Connections { port } => tcp(CONNECTIONS_VECTOR, Capacity, SYN, DROP_UNREQUESTED)
                .at_port(port)
                .with_flags(LISTED_SOURCES),
            Traffic::Requests { protocol, port } => {
                Description::new(REQUESTS_VECTOR, Capacity, protocol, REQUEST, CAPACITY).at_port(port)
            }
        }
    }

    pub fn port(self) -> Option<u16> {
        self.description().port
    }
}

impl Description {
    fn new(
        vector: &'static str,
        switch: StandbyDefence,
        protocol: u8,
        class: u8,
        action: u32,
    ) -> Description {
        Description { vector, switch, protocol, class, port: None, source_port: None, action, flags: 0 }
    }

    fn at_port(self, port: impl Into<Option<u16>>) -> Description {
        Description { port: port.into(), ..self }
    }

    fn with_flags(self, flags: u32) -> Description {
        Description { flags, ..self }
    }

    pub fn has(&self, flag: u32) -> bool {
        self.flags & flag != 0
    }
}

/// Returns the packet's [`packet_class`], or `None` if no rule can match it.
pub(super) fn class_of(packet: &Packet) -> Option<u8> {
    let is_later_fragment = packet.fragment == Fragment::Later;
    match packet.protocol() {
        UDP if is_later_fragment => Some(LATER_FRAGMENT),
        _ if is_later_fragment || !packet.has_protocol => None,
        UDP => packet.destination_port().map(|_| OTHER),
        TCP => Field::TcpFlags(mine::SYN | mine::RST | mine::ACK).read(packet).map(packet_class::of_tcp),
        protocol @ (ICMP | ICMPV6) => {
            let echo_type = if protocol == ICMP { mine::ECHO_REQUEST } else { mine::ECHO_REQUEST_V6 };
            let type_and_code = Field::Icmp.read(packet)?;
            (icmp_type_of(type_and_code) == echo_type).then_some(ECHO_REQUEST)
        }
        _ => Some(OTHER),
    }
}
