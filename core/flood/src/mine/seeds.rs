//! The starting points of the search.

use crate::mine::baseline::Baseline;
use crate::mine::candidate::{Origin, Seed};
use crate::mine::condition::{Condition, Conditions};
use crate::mine::field::{Bytes, Field};
use crate::mine::packet::{
    ACK, EXTENSIONS, FIN, Fragment, GRE, ICMP, ICMPV6, PLAIN_DATA_OFFSET, Packet, RST, SYN, TCP, UDP,
    ip_header_bytes,
};
use crate::mine::{counts, library};

/// Flag combinations that no TCP stack sends. Each has a mask, and the flags that are set under it.
const INVALID_FLAGS: [(u8, u8); 4] =
    [(SYN | FIN, SYN | FIN), (SYN | RST, SYN | RST), (FIN | RST, FIN | RST), (SYN | ACK | RST, 0)];
/// Protocols that networks carry in practice: ICMP, IGMP, tunnels, TCP, UDP, IPsec, routing and SCTP.
const COMMON_PROTOCOLS: [u8; 15] = [1, 2, 4, 6, 17, 41, 47, 50, 51, 58, 89, 103, 112, 115, 132];
/// A tunnel has few peers, so GRE from this many sources is abnormal.
const MANY_PEERS: usize = 32;
/// This many uncommon protocols in one sample show that the protocol number is random.
const MANY_PROTOCOLS: usize = 5;
const TCP_HEADER_BYTES: u32 = 20;
const MSS_OPTION_BYTES: u32 = 4;

/// Creates seeds for the packets of one address family.
pub(crate) struct Seeds<'a> {
    packets: Vec<&'a Packet>,
    is_ipv6: bool,
}

impl<'a> Seeds<'a> {
    pub fn new(uncovered: &[&'a Packet], is_ipv6: bool) -> Seeds<'a> {
        let packets = uncovered.iter().copied().filter(|packet| packet.source.is_ipv6() == is_ipv6);
        Seeds { packets: packets.collect(), is_ipv6 }
    }

    /// Returns the seeds for reflection vectors and abnormal packets.
    pub fn known(&self, baseline: &Baseline) -> Vec<Seed> {
        let mut seeds = self.reflections();
        seeds.extend(self.abnormal_headers());
        seeds.extend(self.abnormal_protocols(baseline));
        seeds
    }

    /// Returns one seed for each protocol and each extension header.
    pub fn frequent(&self) -> Vec<Seed> {
        let protocols = counts::values(&self.packets, Field::Protocol);
        let protocols = protocols.into_iter().map(|(number, _)| Condition::equal(Field::Protocol, number));
        let extensions = EXTENSIONS.map(|number| Condition::equal(Field::Extension(number), 1u8));
        protocols.chain(extensions).map(|condition| self.seed(Origin::Frequent, None, [condition])).collect()
    }

    /// Returns seeds for the packets that accompany an accepted pattern: later fragments, and the errors and resets of reflectors.
    pub fn side_effects(&self, accepted: &Conditions, has_fragments: bool) -> Vec<Seed> {
        if accepted.is_ipv6() != self.is_ipv6 {
            return Vec::new();
        }
        let Some(number) = accepted.protocol() else { return Vec::new() };
        let mut seeds = Vec::new();
        if has_fragments {
            seeds.push(self.seed(Origin::SideEffect, None, [protocol(number), later_fragments()]));
        }
        let Some(ports) = accepted.exact(Field::SourcePort) else { return seeds };
        // Errors that quote TCP are left out, because the host's own connections to web servers cause the same ones.
        if number == UDP {
            seeds.extend(ports.values().map(|port| self.errors_of_reflectors(port)));
        }
        if number == TCP && accepted.tcp_flags().is_some_and(|(_, set)| set == SYN | ACK) {
            let conditions = [protocol(TCP), ports.clone(), flags(SYN | FIN | RST, RST)];
            seeds.push(self.seed(Origin::SideEffect, Some("reflector-resets"), conditions));
        }
        seeds
    }

    /// Returns the seed for the ICMP errors that quote a datagram to this port.
    fn errors_of_reflectors(&self, port: u32) -> Seed {
        let icmp = if self.is_ipv6 { ICMPV6 } else { ICMP };
        let quoted_port_offset = self.ip_header() as u8 + 2;
        let quote = Condition::equal(Field::Payload(Bytes::at(quoted_port_offset, 2)), port);
        self.seed(
            Origin::SideEffect,
            Some("reflector-icmp-errors"),
            [protocol(icmp), self.icmp_errors(), quote],
        )
    }

    fn reflections(&self) -> Vec<Seed> {
        let mut seeds = Vec::new();
        for (port, _) in counts::values(&self.packets, Field::SourcePort) {
            let Some(vector) = library::find(port) else { continue };
            let name = vector.name();
            let mut conditions = vector.ports();
            conditions.push(protocol(UDP));
            for guard in vector.guards(self.ip_header()) {
                let guarded = conditions.iter().cloned().chain([guard]);
                seeds.push(self.seed(Origin::Amplified, Some(&name), guarded));
            }
            seeds.push(self.seed(Origin::ReflectorPort, Some(&name), conditions));
        }
        seeds
    }

    /// Returns the seeds for invalid TCP flags, SYNs with too few options, ACKs of nothing, and the port 0.
    fn abnormal_headers(&self) -> Vec<Seed> {
        let abnormal =
            |name, conditions: &[Condition]| self.seed(Origin::Abnormal, name, conditions.to_vec());
        let mut seeds = Vec::new();
        for (mask, set) in INVALID_FLAGS {
            seeds.push(abnormal(Some("invalid-tcp-flags"), &[protocol(TCP), flags(mask, set)]));
        }
        // Current TCP stacks offer at least two options in a SYN.
        let length_with_options =
            |options: u32| Condition::equal(Field::Length, self.ip_header() + TCP_HEADER_BYTES + options);
        for shape in [
            length_with_options(0),
            length_with_options(MSS_OPTION_BYTES),
            Condition::equal(Field::TcpDataOffset, PLAIN_DATA_OFFSET),
        ] {
            seeds.push(abnormal(None, &[protocol(TCP), flags(SYN | ACK | RST | FIN, SYN), shape]));
        }
        let acknowledges_nothing = Condition::equal(Field::TcpAcknowledgment, 0u8);
        seeds.push(abnormal(None, &[protocol(TCP), flags(ACK | RST, ACK), acknowledges_nothing]));
        for number in [TCP, UDP] {
            for port in [Field::SourcePort, Field::DestinationPort] {
                seeds.push(abnormal(None, &[protocol(number), Condition::equal(port, 0u8)]));
            }
        }
        seeds
    }

    /// Returns the seeds for IP protocols that neither networks nor the baseline have, and for GRE from many sources.
    fn abnormal_protocols(&self, baseline: &Baseline) -> Vec<Seed> {
        let seed = |condition| self.seed(Origin::Abnormal, None, [condition]);
        let is_unused = |number: &u32| {
            let is_extension = self.is_ipv6 && EXTENSIONS.contains(&(*number as u8));
            !is_extension
                && !COMMON_PROTOCOLS.contains(&(*number as u8))
                && !baseline.matches(&seed(protocol(*number as u8)).conditions)
        };
        let seen = counts::values(&self.packets, Field::Protocol).into_iter().map(|(number, _)| number);
        let seen_unused: Vec<u32> = seen.filter(is_unused).collect();

        let mut seeds = Vec::new();
        if seen_unused.len() >= MANY_PROTOCOLS {
            let all_unused: Vec<u32> = (0..=255).filter(is_unused).collect();
            for numbers in all_unused.chunks(sluice_policy::limits::MAX_ENTRIES) {
                seeds.push(seed(Condition::one_of(Field::Protocol, numbers.to_vec()).merged()));
            }
        } else {
            for number in seen_unused {
                seeds.push(seed(Condition::equal(Field::Protocol, number)));
            }
        }
        let gre: Vec<&Packet> =
            self.packets.iter().copied().filter(|packet| packet.protocol == GRE).collect();
        if counts::sources(&gre).len() >= MANY_PEERS {
            seeds.push(seed(protocol(GRE)));
        }
        seeds
    }

    /// Matches the ICMP errors except "packet too big", which path MTU discovery needs.
    fn icmp_errors(&self) -> Condition {
        // Each value has the type in its high byte, and the code in its low byte.
        let ranges = if self.is_ipv6 {
            vec![(0x0100, 0x01ff), (0x0300, 0x03ff)]
        } else {
            vec![(0x0300, 0x0303), (0x0309, 0x030a), (0x030d, 0x030d), (0x0500, 0x05ff), (0x0b00, 0x0bff)]
        };
        Condition::within(Field::Icmp, ranges)
    }

    fn ip_header(&self) -> u32 {
        ip_header_bytes(self.is_ipv6)
    }

    fn seed(
        &self,
        origin: Origin,
        name: Option<&str>,
        conditions: impl IntoIterator<Item = Condition>,
    ) -> Seed {
        let family = Condition::equal(Field::Family, if self.is_ipv6 { 6u8 } else { 4 });
        Seed {
            origin,
            name: name.map(str::to_owned),
            conditions: conditions.into_iter().chain([family]).collect(),
        }
    }
}

fn protocol(number: u8) -> Condition {
    Condition::equal(Field::Protocol, number)
}

fn flags(mask: u8, set: u8) -> Condition {
    Condition::equal(Field::TcpFlags(mask), set)
}

fn later_fragments() -> Condition {
    Condition::equal(Field::Fragment, Fragment::Later as u32)
}
