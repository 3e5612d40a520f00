//! The sample of ordinary traffic, arranged for the questions that the search asks.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use crate::mine::condition::Conditions;
use crate::mine::counts;
use crate::mine::packet::{Packet, TCP, UDP};

/// With fewer baseline samples, only known reflection vectors and abnormal packets get a pattern.
pub const MIN_BASELINE_SAMPLES: usize = 500;
/// With this many source addresses, a baseline shows the variety of real clients and not the habits of a few.
const DIVERSE_SOURCES: usize = 100;
/// The IPv6 header is longer than the IPv4 header by this many bytes.
const HEADER_DIFFERENCE: u16 = 20;

pub(crate) struct Baseline<'a> {
    pub samples: &'a [Packet],
    /// The packets for IPv4 and for IPv6, each sorted by protocol. TCP and UDP packets are in both, because a service that
    /// has clients in one family may get them in the other.
    families: [Vec<Packet>; 2],
    sources: BTreeMap<IpAddr, usize>,
}

impl<'a> Baseline<'a> {
    pub fn new(samples: &'a [Packet]) -> Baseline<'a> {
        let families = [false, true].map(|is_ipv6| {
            let mut sorted: Vec<&Packet> = samples.iter().collect();
            sorted.sort_by_key(|packet| packet.protocol);
            sorted.into_iter().filter_map(|packet| in_family(packet, is_ipv6)).collect()
        });
        let sources = counts::ranked(samples.iter().map(Packet::source)).into_iter().collect();
        Baseline { samples, families, sources }
    }

    pub fn is_thin(&self) -> bool {
        self.samples.len() < MIN_BASELINE_SAMPLES
    }

    pub fn is_diverse(&self) -> bool {
        !self.is_thin() && self.sources.len() >= DIVERSE_SOURCES
    }

    pub fn packets_from(&self, source: IpAddr) -> usize {
        self.sources.get(&source).copied().unwrap_or_default()
    }

    /// Returns the packets that match, or would match if they had been sent in the family of the conditions.
    pub fn matching<'s>(&'s self, conditions: &Conditions) -> impl Iterator<Item = &'s Packet> {
        let mut packets = &self.families[usize::from(conditions.is_ipv6())][..];
        if let Some(protocol) = conditions.protocol() {
            packets = &packets[packets.partition_point(|packet| packet.protocol < protocol)..];
            packets = &packets[..packets.partition_point(|packet| packet.protocol == protocol)];
        }
        packets.iter().filter(|packet| conditions.holds(packet))
    }

    pub fn matches(&self, conditions: &Conditions) -> bool {
        self.matching(conditions).next().is_some()
    }
}

fn in_family(packet: &Packet, is_ipv6: bool) -> Option<Packet> {
    if packet.source.is_ipv6() == is_ipv6 {
        return Some(packet.clone());
    }
    let (source, length) = match is_ipv6 {
        true => (Ipv6Addr::UNSPECIFIED.into(), packet.length.saturating_add(HEADER_DIFFERENCE)),
        false => (Ipv4Addr::UNSPECIFIED.into(), packet.length.saturating_sub(HEADER_DIFFERENCE)),
    };
    [TCP, UDP].contains(&packet.protocol).then(|| Packet { source, length, ..packet.clone() })
}
