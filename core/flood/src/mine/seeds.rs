//! The starting points of the search.

use crate::mine::baseline::Baseline;
use crate::mine::candidate::{Origin, Seed};
use crate::mine::condition::{Condition, Conditions};
use crate::mine::field::{Bytes, Field};
use crate::mine::packet::{ACK, EXTENSIONS, FIN, Fragment, GRE, ICMP, ICMPV6, Packet, RST, SYN, TCP, UDP};
use crate::mine::{counts, library};

/// Flag combinations that no TCP stack sends, as mask and value.
const INVALID_FLAGS: [(u8, u8); 4] =
    [(SYN | FIN, SYN | FIN), (SYN | RST, SYN | RST), (FIN | RST, FIN | RST), (SYN | ACK | RST, 0)];
/// Protocols that networks carry in practice: ICMP, IGMP, tunnels, TCP, UDP, IPsec, routing and SCTP.
const COMMON_PROTOCOLS: [u8; 15] = [1, 2, 4, 6, 17, 41, 47, 50, 51, 58, 89, 103, 112, 115, 132];
/// A tunnel has few peers, so GRE from this many sources is abnormal.
const MANY_PEERS: usize = 32;
/// This many uncommon protocols in one sample show that the protocol number is random.
const MANY_PROTOCOLS: usize = 5;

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

    /// Reflection vectors and abnormal packets.
    pub fn known(&self, baseline: &Baseline) -> Vec<Seed> {
        let mut seeds = self.reflections();
        seeds.extend(self.abnormal_headers());
        seeds.extend(self.abnormal_protocols(baseline));
        seeds
    }

    /// One seed for each protocol and each extension header.
    pub fn frequent(&self) -> Vec<Seed> {
        let protocols = counts::values(&self.packets, Field::Protocol);
        let protocols = protocols.into_iter().map(|(number, _)| Condition::equal(Field::Protocol, number));
        let extensions = EXTENSIONS.map(|number| Condition::equal(Field::Extension(number), 1u8));
        protocols.chain(extensions).map(|condition| self.seed(Origin::Frequent, None, [condition])).collect()
    }

    /// The packets that accompany an accepted pattern: later fragments, and the errors and resets of reflectors.
    pub fn side_effects(&self, accepted: &Conditions, has_fragments: bool) -> Vec<Seed> {
        let Some(number) = accepted.protocol().filter(|_| accepted.is_ipv6() == self.is_ipv6) else {
            return Vec::new();
        };
        let mut seeds = Vec::new();
        if has_fragments {
            seeds.push(self.seed(Origin::SideEffect, None, [protocol(number), later_fragments()]));
        }
        let Some(ports) = accepted.exact(Field::SourcePort) else { return seeds };
        let (icmp, quoted_port) = if self.is_ipv6 { (ICMPV6, 42) } else { (ICMP, 22) };
        // Errors that quote TCP are left out, because the host's own connections to web servers cause the same ones.
        for port in ports.values().filter(|_| number == UDP) {
            let quote = Condition::equal(Field::Payload(Bytes::at(quoted_port, 2)), port);
            let conditions = [protocol(icmp), self.icmp_errors(), quote];
            seeds.push(self.seed(Origin::SideEffect, Some("reflector-icmp-errors"), conditions));
        }
        if number == TCP && accepted.tcp_flags().is_some_and(|(_, set)| set == SYN | ACK) {
            let conditions = [protocol(TCP), ports.clone(), flags(SYN | FIN | RST, RST)];
            seeds.push(self.seed(Origin::SideEffect, Some("reflector-resets"), conditions));
        }
        seeds
    }

    fn reflections(&self) -> Vec<Seed> {
        let ports = counts::values(&self.packets, Field::SourcePort);
        let mut seeds = Vec::new();
        for vector in ports.into_iter().filter_map(|(port, _)| library::find(port)) {
            let guards = vector.guards(self.ip_header()).map(|guard| (Origin::Amplified, Some(guard)));
            for (origin, guard) in guards.chain([(Origin::ReflectorPort, None)]) {
                let conditions = vector.ports().into_iter().chain([protocol(UDP)]).chain(guard);
                seeds.push(self.seed(origin, Some(&vector.name()), conditions));
            }
        }
        seeds
    }

    fn abnormal_headers(&self) -> Vec<Seed> {
        let abnormal =
            |name, conditions: &[Condition]| self.seed(Origin::Abnormal, name, conditions.to_vec());
        let mut seeds = Vec::new();
        for (mask, set) in INVALID_FLAGS {
            seeds.push(abnormal(Some("invalid-tcp-flags"), &[protocol(TCP), flags(mask, set)]));
        }
        // Current TCP stacks offer at least two options in a SYN.
        let length = |options: u32| Condition::equal(Field::Length, self.ip_header() + 20 + options);
        for shape in [length(0), length(4), Condition::equal(Field::TcpDataOffset, 0x50u8)] {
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

    fn abnormal_protocols(&self, baseline: &Baseline) -> Vec<Seed> {
        let seed = |condition| self.seed(Origin::Abnormal, None, [condition]);
        let is_unused = |number: &u32| {
            let is_extension = self.is_ipv6 && EXTENSIONS.contains(&(*number as u8));
            !is_extension
                && !COMMON_PROTOCOLS.contains(&(*number as u8))
                && !baseline.matches(&seed(protocol(*number as u8)).conditions)
        };
        let seen = counts::values(&self.packets, Field::Protocol).into_iter().map(|(number, _)| number);
        let mut unused: Vec<u32> = seen.filter(is_unused).collect();
        let mut per_seed = 1;
        if unused.len() >= MANY_PROTOCOLS {
            (unused, per_seed) = ((0..=255).filter(is_unused).collect(), sluice_policy::limits::MAX_ENTRIES);
        }
        let lists = unused
            .chunks(per_seed)
            .map(|numbers| Condition::one_of(Field::Protocol, numbers.to_vec()).merged());
        let mut seeds: Vec<Seed> = lists.map(seed).collect();
        let gre: Vec<&Packet> =
            self.packets.iter().copied().filter(|packet| packet.protocol == GRE).collect();
        if counts::sources(&gre).len() >= MANY_PEERS {
            seeds.push(seed(protocol(GRE)));
        }
        seeds
    }

    /// ICMP errors except "packet too big", which path MTU discovery needs.
    fn icmp_errors(&self) -> Condition {
        let ranges = match self.is_ipv6 {
            true => vec![(0x0100, 0x01ff), (0x0300, 0x03ff)],
            false => {
                vec![(0x0300, 0x0303), (0x0309, 0x030a), (0x030d, 0x030d), (0x0500, 0x05ff), (0x0b00, 0x0bff)]
            }
        };
        Condition::within(Field::Icmp, ranges)
    }

    fn ip_header(&self) -> u32 {
        if self.is_ipv6 { 40 } else { 20 }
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
