//! The kinds of flood, and the ports at which each arrives.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};
use sluice_plan::protocol::{ICMP, ICMPV6, TCP, UDP, protocol_name};

use crate::mine::{ACK, DNS_PORT, Fragment, Packet, RST, SYN, reflection_name, reflector_port};

/// A kind is named if it has this share of a flood.
const MIN_KIND_SHARE: f64 = 0.1;
/// A port is named if it has this share of its kind.
const MIN_PORT_SHARE: f64 = 0.15;
/// The named ports must have this share of their kind together. Otherwise the kind arrives at any port.
const MIN_NAMED_SHARE: f64 = 0.8;

/// Stored mitigation records contain the names of the variants.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum FloodKind {
    Syn,
    SynAck,
    Ack,
    Reset,
    OtherTcp,
    Udp,
    DnsQueries,
    Reflection {
        source_port: u16,
    },
    /// The later fragments of packets of this protocol.
    Fragments(u8),
    /// Any IP protocol other than TCP and UDP.
    Protocol(u8),
}

impl FloodKind {
    pub fn of(packet: &Packet) -> FloodKind {
        match packet.protocol() {
            protocol if packet.fragment == Fragment::Later => FloodKind::Fragments(protocol),
            TCP => FloodKind::of_tcp(packet.tcp_flags().unwrap_or_default()),
            UDP => match reflector_port(packet) {
                Some(source_port) => FloodKind::Reflection { source_port },
                None if packet.destination_port() == Some(DNS_PORT) => FloodKind::DnsQueries,
                None => FloodKind::Udp,
            },
            protocol => FloodKind::Protocol(protocol),
        }
    }

    fn of_tcp(flags: u8) -> FloodKind {
        const SYN_ACK: u8 = SYN | ACK;
        match flags & (SYN | ACK | RST) {
            SYN => FloodKind::Syn,
            SYN_ACK => FloodKind::SynAck,
            ACK => FloodKind::Ack,
            0 => FloodKind::OtherTcp,
            _ => FloodKind::Reset,
        }
    }

    pub fn protocol(self) -> u8 {
        use FloodKind::*;
        match self {
            Syn | SynAck | Ack | Reset | OtherTcp => TCP,
            Udp | DnsQueries | Reflection { .. } => UDP,
            Fragments(protocol) | Protocol(protocol) => protocol,
        }
    }
}

/// Writes a name that is valid as a DNS label.
impl fmt::Display for FloodKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = match *self {
            FloodKind::Syn => "syn-flood",
            FloodKind::SynAck => "syn-ack-flood",
            FloodKind::Ack => "ack-flood",
            FloodKind::Reset => "rst-flood",
            FloodKind::OtherTcp => "tcp-flood",
            FloodKind::Udp => "udp-flood",
            FloodKind::DnsQueries => "dns-query-flood",
            FloodKind::Reflection { source_port } => &reflection_name(source_port),
            FloodKind::Fragments(UDP) => "udp-fragments",
            FloodKind::Fragments(_) => "ip-fragments",
            FloodKind::Protocol(ICMP | ICMPV6) => "icmp-flood",
            FloodKind::Protocol(number) => &format!("ip-protocol-{number}-flood"),
        };
        f.write_str(name)
    }
}

/// One kind of flood at one port.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Vector {
    pub kind: FloodKind,
    /// The destination port. `None` stands for many ports, or for packets without any.
    pub port: Option<u16>,
}

impl Vector {
    pub fn of(packet: &Packet) -> Vector {
        Vector { kind: FloodKind::of(packet), port: packet.destination_port() }
    }

    /// Reduces the vectors of single packets, each with its weight, to the few that make up the flood.
    pub fn summarise(weighted: impl IntoIterator<Item = (Vector, f64)>) -> Vec<Vector> {
        let mut kinds = BTreeMap::<FloodKind, BTreeMap<Option<u16>, f64>>::new();
        let mut total = 0.0;
        for (vector, weight) in weighted {
            *kinds.entry(vector.kind).or_default().entry(vector.port).or_default() += weight;
            total += weight;
        }

        let mut vectors = Vec::new();
        for (kind, mut ports) in kinds {
            let of_kind: f64 = ports.values().sum();
            if of_kind < MIN_KIND_SHARE * total {
                continue;
            }
            ports.retain(|_, weight| *weight >= MIN_PORT_SHARE * of_kind);
            if ports.values().sum::<f64>() >= MIN_NAMED_SHARE * of_kind {
                vectors.extend(ports.into_keys().map(|port| Vector { kind, port }));
            } else {
                vectors.push(Vector { kind, port: None });
            }
        }
        vectors
    }

    /// Whether every packet of `other` belongs to this vector too.
    pub fn covers(self, other: Vector) -> bool {
        self.kind == other.kind && (self.port.is_none() || self.port == other.port)
    }

    /// Returns a text such as `TCP 443`.
    pub fn port_name(self) -> Option<String> {
        Some(format!("{} {}", protocol_name(self.kind.protocol())?, self.port?))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn summary(kind: FloodKind, ports: impl IntoIterator<Item = u16>) -> Vec<Option<u16>> {
        let packets = ports.into_iter().map(|port| (Vector { kind, port: Some(port) }, 1.0));
        Vector::summarise(packets).iter().map(|vector| vector.port).collect()
    }

    #[test]
    fn only_the_ports_that_carry_a_flood_are_named() {
        assert_eq!(summary(FloodKind::Syn, [443; 30].into_iter().chain([22, 23])), [Some(443)]);
        assert_eq!(summary(FloodKind::Syn, [80, 443].repeat(16)), [Some(80), Some(443)]);
        assert_eq!(summary(FloodKind::Udp, (1..20).chain([53; 12])), [None]);
    }

    #[test]
    fn a_stray_packet_adds_no_kind() {
        let syn = Vector { kind: FloodKind::Syn, port: Some(443) };
        let ping = Vector { kind: FloodKind::Protocol(ICMP), port: None };
        assert_eq!(Vector::summarise([(syn, 31.0), (ping, 1.0)]), [syn]);
        assert_eq!(Vector::summarise([(syn, 16.0), (ping, 16.0)]), [syn, ping]);
    }
}
