//! Known UDP reflection vectors.

use crate::mine::condition::{Condition, MAX_U16, gaps};
use crate::mine::field::{Bytes, Field};
use crate::mine::packet::{Packet, UDP_HEADER_BYTES, ip_header_bytes};

pub(crate) struct Vector {
    name: &'static str,
    /// The reflector's port, which is the source port of the flood.
    pub port: u16,
    /// Replies with at least this many bytes of UDP payload are rare outside attacks.
    amplified_size: Option<u32>,
    /// Payload bytes that identify an abused reply of any size.
    signature: Option<(Bytes, u32)>,
    /// True if peers talk from this port to the same port, which a pattern must then leave open.
    is_symmetric: bool,
}

/// `amplified_size` is in bytes of UDP payload. With 0, every reply from the port counts as amplified.
const fn vector(name: &'static str, port: u16, amplified_size: u32) -> Vector {
    Vector { name, port, amplified_size: Some(amplified_size), signature: None, is_symmetric: false }
}

impl Vector {
    const fn signature(self, bytes: Bytes, value: u32) -> Vector {
        Vector { signature: Some((bytes, value)), ..self }
    }

    const fn symmetric(self) -> Vector {
        Vector { is_symmetric: true, ..self }
    }
}

/// Ports whose replies every host needs, even if they are too rare to be in its baseline: DNS and NTP.
pub(crate) const ESSENTIAL_PORTS: [u32; 2] = [53, 123];

const VECTORS: [Vector; 28] = [
    vector("qotd", 17, 0),
    vector("chargen", 19, 0),
    // The size limit of DNS without EDNS, plus one.
    vector("dns", 53, 513),
    vector("tftp", 69, 0),
    vector("portmap", 111, 40),
    // Modes 6 and 7 are control and private messages. Time replies have mode 4.
    vector("ntp", 123, 400).signature(Bytes { offset: 0, width: 1, mask: 0x06 }, 0x06),
    vector("netbios", 137, 100).symmetric(),
    vector("snmp", 161, 400),
    vector("xdmcp", 177, 0),
    vector("cldap", 389, 300),
    vector("slp", 427, 100).symmetric(),
    vector("isakmp", 500, 0).symmetric(),
    vector("rip", 520, 0).symmetric(),
    vector("ipmi", 623, 0),
    // Tunnel data is as large as any reply; only the opcode of a server's session reset identifies the attack.
    Vector { amplified_size: None, ..vector("openvpn", 1194, 0) }
        .signature(Bytes { offset: 0, width: 1, mask: 0xf8 }, 0x40),
    vector("mssql", 1434, 80),
    vector("ssdp", 1900, 100),
    vector("ard", 3283, 200).symmetric(),
    vector("ws-discovery", 3702, 200),
    // Four zero bytes distinguish key exchange from tunnel data.
    Vector { amplified_size: None, ..vector("isakmp", 4500, 0) }.signature(Bytes::at(0, 4), 0).symmetric(),
    vector("mdns", 5353, 100).symmetric(),
    vector("coap", 5683, 100).symmetric(),
    vector("ubiquiti", 10_001, 100),
    vector("tp240", 10_074, 30),
    vector("memcached", 11_211, 200),
    // A reply to a server query starts with four bytes of ones, and game traffic does not.
    Vector { amplified_size: None, ..vector("steam", 27_015, 0) }.signature(Bytes::at(0, 4), u32::MAX),
    vector("plex", 32_414, 100),
    vector("dvr-discovery", 37_810, 300),
];

pub(crate) fn find(port: u32) -> Option<&'static Vector> {
    VECTORS.iter().find(|vector| u32::from(vector.port) == port)
}

/// Returns the source port of a UDP packet if it is that of a reflection vector, and differs from the destination port.
pub(crate) fn reflector_port(packet: &Packet) -> Option<u16> {
    let vector = find(Field::SourcePort.read(packet)?)?;
    (packet.destination_port() != Some(vector.port)).then_some(vector.port)
}

/// Returns the name of the flood that comes from this [`reflector_port`].
pub(crate) fn reflection_name(port: u16) -> String {
    find(port.into()).map_or_else(|| "udp-amplification".to_owned(), Vector::name)
}

/// Whether a UDP packet is the kind of reply that attackers ask a reflector for.
pub(crate) fn is_amplified(packet: &Packet) -> bool {
    let ip_header = ip_header_bytes(packet.source.is_ipv6());
    let vector = Field::SourcePort.read(packet).and_then(find);
    vector.is_some_and(|vector| vector.guards(ip_header).any(|guard| guard.holds(packet)))
}

impl Vector {
    pub fn name(&self) -> String {
        format!("{}-amplification", self.name)
    }

    /// Returns the port conditions that every pattern for this vector has.
    pub fn ports(&self) -> Vec<Condition> {
        let port = u32::from(self.port);
        let mut conditions = vec![Condition::equal(Field::SourcePort, port)];
        if self.is_symmetric {
            let other_ports = gaps((0, MAX_U16), vec![(port, port)]);
            conditions.push(Condition::within(Field::DestinationPort, other_ports));
        }
        conditions
    }

    /// Returns the conditions of which each, together with the ports, is safe without a baseline.
    pub fn guards(&self, ip_header: u32) -> impl Iterator<Item = Condition> {
        let headers = ip_header + UDP_HEADER_BYTES;
        let by_size =
            self.amplified_size.map(|size| Condition::between(Field::Length, headers + size, MAX_U16));
        let by_signature =
            self.signature.map(|(bytes, value)| Condition::equal(Field::Payload(bytes), value));
        by_size.into_iter().chain(by_signature)
    }
}
