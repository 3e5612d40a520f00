//! Generates the packets of the search. Each field is a choice that an attacker can make.

use std::fmt;
use std::net::{Ipv4Addr, Ipv6Addr};

use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use sluice_datapath::bench::Flows;
use sluice_e2e::packets::typical::MAC;
use sluice_frames::{Extension, Ipv4, Ipv6, icmp, patched, tag, tcp_with, udp_of};
use sluice_plan::protocol::{TCP, UDP};

use crate::defences::packets::{CLOSED_PORT, FLOODED_PORT, NODE4, NODE6};
use crate::defences::site::{
    CLIENT, CLIENT_PORT, DRAINING_VIP, LIMITED_PORT, SETTLED_VIP, SSH_PORT, UDP_PORTS,
};

const FIN: u8 = 0x01;
pub const SYN: u8 = 0x02;
pub const RST: u8 = 0x04;
const PSH: u8 = 0x08;
pub const ACK: u8 = 0x10;
const FLAG_NAMES: [(u8, &str); 5] = [(SYN, "SYN"), (RST, "RST"), (FIN, "FIN"), (PSH, "PSH"), (ACK, "ACK")];
const DNS_PORT: u16 = 53;
const OPERATOR_PORT: u16 = 9443;
/// The transport header and its data have at least the bytes of a Linux client's SYN.
const USUAL_BYTES: usize = 40;
/// In units of 8 bytes.
const LATER_OFFSET: u16 = 185;
const MORE_FRAGMENTS: u16 = 0x2000;
const DESTINATION_OPTIONS: u8 = 60;
const NO_OPERATION: u8 = 1;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Transport {
    /// The value has the flags.
    Tcp(u8),
    Udp,
    Ping,
    /// A "destination unreachable" that quotes a segment of the node.
    IcmpError,
    /// A protocol without ports.
    Other(u8),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Target {
    Node,
    NodeV6,
    SettledVip,
    DrainingVip,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Source {
    Random,
    /// Random sources that send each packet twice.
    Repeating,
    TrustedClient,
    OneStranger,
    ClusterNetwork,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fragment {
    Whole,
    First,
    Later,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Probe {
    transport: Transport,
    target: Target,
    port: u16,
    source: Source,
    /// `None` is a random port in each packet.
    source_port: Option<u16>,
    fragment: Fragment,
    vlan_tags: usize,
    /// The number of IPv6 extension headers. IPv4 gets as many options of eight bytes.
    options: usize,
    /// The length of the transport header and its data.
    bytes: usize,
}

/// Copies one field from the second probe into the first.
type Field = fn(&mut Probe, &Probe);
const FIELDS: [Field; 9] = [
    |probe, other| probe.bytes = other.bytes,
    |probe, other| probe.vlan_tags = other.vlan_tags,
    |probe, other| probe.options = other.options,
    |probe, other| probe.fragment = other.fragment,
    |probe, other| probe.source_port = other.source_port,
    |probe, other| probe.source = other.source,
    |probe, other| probe.port = other.port,
    |probe, other| probe.target = other.target,
    |probe, other| probe.transport = other.transport,
];

impl Probe {
    /// Returns the packet of a usual flood.
    pub fn plain(transport: Transport, target: Target) -> Probe {
        Probe {
            transport,
            target,
            port: FLOODED_PORT,
            source: Source::Random,
            source_port: None,
            fragment: Fragment::Whole,
            vlan_tags: 0,
            options: 0,
            bytes: USUAL_BYTES,
        }
    }

    pub fn at_port(self, port: u16) -> Probe {
        Probe { port, ..self }
    }

    /// A value that is listed twice is twice as likely.
    pub fn random(random: &mut StdRng) -> Probe {
        use {Fragment::*, Source::*, Target::*, Transport::*};

        let flags = pick(random, &[SYN, SYN, ACK, RST, PSH | ACK, SYN | ACK, RST | ACK, FIN | ACK, FIN, 0]);
        let other = pick(random, &[4, 47, 50, 253]);
        Probe {
            transport: pick(
                random,
                &[Tcp(flags), Tcp(flags), Tcp(flags), Udp, Ping, IcmpError, Other(other)],
            ),
            target: pick(random, &[Node, NodeV6, SettledVip, DrainingVip]),
            port: pick(
                random,
                &[FLOODED_PORT, FLOODED_PORT, SSH_PORT, LIMITED_PORT, UDP_PORTS[0], CLOSED_PORT],
            ),
            source: pick(random, &[Random, Random, Repeating, TrustedClient, OneStranger, ClusterNetwork]),
            source_port: pick(
                random,
                &[None, None, None, Some(DNS_PORT), Some(OPERATOR_PORT), Some(CLIENT_PORT)],
            ),
            fragment: pick(random, &[Whole, Whole, Whole, First, Later]),
            vlan_tags: pick(random, &[0, 0, 1, 2]),
            options: pick(random, &[0, 0, 1, 5]),
            bytes: pick(random, &[USUAL_BYTES, USUAL_BYTES, 120, 1_200]),
        }
    }

    /// Returns the probe with a random value in one field.
    pub fn mutated(mut self, random: &mut StdRng) -> Probe {
        pick(random, &FIELDS)(&mut self, &Probe::random(random));
        self
    }

    /// Gives each field its usual value, as long as `is_as_costly` accepts the result.
    pub fn simplified(
        mut self,
        mut is_as_costly: impl FnMut(Probe) -> anyhow::Result<bool>,
    ) -> anyhow::Result<Probe> {
        let plain = Probe::plain(self.transport, Target::Node);
        for copy_field in FIELDS {
            let mut simpler = self;
            copy_field(&mut simpler, &plain);
            if simpler != self && is_as_costly(simpler)? {
                self = simpler;
            }
        }
        Ok(self)
    }

    pub fn is_tcp(self) -> bool {
        matches!(self.transport, Transport::Tcp(_))
    }

    pub fn flows(self) -> Flows {
        let source_bytes = match self.source {
            Source::Random | Source::Repeating => 4,
            Source::ClusterNetwork => 2,
            Source::TrustedClient | Source::OneStranger => 0,
        };
        Flows::Chosen {
            source_bytes,
            keeps_port: self.source_port.is_some(),
            is_repeated: self.source == Source::Repeating,
        }
    }

    pub fn frame(self) -> Vec<u8> {
        let (protocol, mut payload) = self.payload();
        payload.resize(self.bytes.max(payload.len()), 0);
        let mut frame = match self.target {
            Target::NodeV6 => self.ipv6().frame(protocol, &payload),
            Target::Node => self.ipv4(NODE4).frame(protocol, &payload),
            Target::SettledVip => self.ipv4(SETTLED_VIP).frame(protocol, &payload),
            Target::DrainingVip => self.ipv4(DRAINING_VIP).frame(protocol, &payload),
        };
        for _ in 0..self.vlan_tags {
            frame = tag(0x8100, 100, &frame);
        }
        patched(frame, 0, &MAC)
    }

    /// Returns the protocol number and the transport header.
    fn payload(self) -> (u8, Vec<u8>) {
        let source_port = self.source_port.unwrap_or(CLIENT_PORT);
        let is_v6 = self.target == Target::NodeV6;
        let (icmp_protocol, echo_request, unreachable) = if is_v6 { (58, 128, 1) } else { (1, 8, 3) };
        match self.transport {
            Transport::Tcp(flags) => {
                let header_words = if flags == SYN { 10 } else { 5 };
                (TCP, tcp_with(source_port, self.port, flags, header_words))
            }
            Transport::Udp => (UDP, udp_of(source_port, self.port, self.bytes - 8)),
            Transport::Ping => (icmp_protocol, icmp(echo_request, 0)),
            Transport::IcmpError => {
                let segment = tcp_with(self.port, source_port, ACK, 5);
                let quoted = if is_v6 {
                    Ipv6 { source: NODE6, ..Ipv6::default() }.packet(TCP, &segment)
                } else {
                    Ipv4 { source: NODE4, destination: CLIENT, ..Ipv4::default() }.packet(TCP, &segment)
                };
                (icmp_protocol, [icmp(unreachable, 4), quoted].concat())
            }
            Transport::Other(protocol) => (protocol, Vec::new()),
        }
    }

    fn ipv4(self, destination: Ipv4Addr) -> Ipv4 {
        let source = match self.source {
            Source::TrustedClient => CLIENT,
            Source::ClusterNetwork => NODE4,
            Source::Random | Source::Repeating | Source::OneStranger => Ipv4Addr::new(192, 0, 2, 9),
        };
        let fragment = match self.fragment {
            Fragment::Whole => 0,
            Fragment::First => MORE_FRAGMENTS,
            Fragment::Later => LATER_OFFSET,
        };
        Ipv4 {
            source,
            destination,
            fragment,
            options: vec![NO_OPERATION; 8 * self.options],
            ..Ipv4::default()
        }
    }

    fn ipv6(self) -> Ipv6 {
        let source = match self.source {
            // The hub has connected from this address.
            Source::TrustedClient => Ipv6Addr::from_bits(NODE6.to_bits() - 1),
            Source::ClusterNetwork => NODE6,
            Source::Random | Source::Repeating | Source::OneStranger => {
                Ipv6Addr::new(0x2a00, 0, 0, 0, 0, 0, 0, 1)
            }
        };
        let mut extensions = vec![Extension::short(DESTINATION_OPTIONS); self.options];
        extensions.extend(match self.fragment {
            Fragment::Whole => None,
            Fragment::First => Some(Extension::fragment(0, true)),
            Fragment::Later => Some(Extension::fragment(LATER_OFFSET, false)),
        });
        Ipv6 { source, destination: NODE6, ..Ipv6::behind(extensions) }
    }
}

pub fn pick<T: Copy>(random: &mut StdRng, values: &[T]) -> T {
    *values.choose(random).expect("the list is not empty")
}

/// Names the transport and each field that has an unusual value.
impl fmt::Display for Probe {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.transport {
            Transport::Tcp(0) => write!(f, "TCP without flags")?,
            Transport::Tcp(flags) => {
                let names = FLAG_NAMES.iter().filter(|(bit, _)| flags & bit != 0).map(|(_, name)| *name);
                f.write_str(&Vec::from_iter(names).join("-"))?;
            }
            Transport::Udp => write!(f, "UDP")?,
            Transport::Ping => write!(f, "ping")?,
            Transport::IcmpError => write!(f, "ICMP error")?,
            Transport::Other(protocol) => write!(f, "protocol {protocol}")?,
        }
        let unusual = [
            (self.target == Target::NodeV6, "IPv6".to_owned()),
            (self.target == Target::SettledVip, "to a VIP".to_owned()),
            (self.target == Target::DrainingVip, "to a draining slot".to_owned()),
            (self.port != FLOODED_PORT, format!("to port {}", self.port)),
            (self.source == Source::Repeating, "each sent twice".to_owned()),
            (self.source == Source::TrustedClient, "from a trusted source".to_owned()),
            (self.source == Source::OneStranger, "from one source".to_owned()),
            (self.source == Source::ClusterNetwork, "from the cluster's network".to_owned()),
            (self.source_port.is_some(), format!("from port {}", self.source_port.unwrap_or_default())),
            (self.fragment == Fragment::First, "first fragment".to_owned()),
            (self.fragment == Fragment::Later, "later fragment".to_owned()),
            (self.vlan_tags != 0, format!("{} × VLAN tag", self.vlan_tags)),
            (self.options != 0, format!("{} × IP option", self.options)),
            (self.bytes != USUAL_BYTES, format!("{} bytes", self.bytes)),
        ];
        unusual.iter().filter(|(applies, _)| *applies).try_for_each(|(_, text)| write!(f, ", {text}"))
    }
}
