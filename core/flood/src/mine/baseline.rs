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
    /// Each family is sorted by protocol. TCP and UDP packets are in both, because a service that has clients in one family may get
    /// them in the other.
    ipv4: Vec<Packet>,
    ipv6: Vec<Packet>,
    /// The number of packets from each source.
    sources: BTreeMap<IpAddr, usize>,
}

impl<'a> Baseline<'a> {
    pub fn new(samples: &'a [Packet]) -> Baseline<'a> {
        let mut sorted: Vec<&Packet> = samples.iter().collect();
        sorted.sort_by_key(|packet| packet.protocol);
        let family = |is_ipv6| sorted.iter().filter_map(|packet| in_family(packet, is_ipv6)).collect();
        let sources = counts::ranked(samples.iter().map(Packet::source)).into_iter().collect();
        Baseline { samples, ipv4: family(false), ipv6: family(true), sources }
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
        let mut packets = if conditions.is_ipv6() { self.ipv6.as_slice() } else { self.ipv4.as_slice() };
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

/// Returns the packet as it would be in this address family. Only TCP and UDP packets can change their family.
fn in_family(packet: &Packet, is_ipv6: bool) -> Option<Packet> {
    if packet.source.is_ipv6() == is_ipv6 {
        return Some(packet.clone());
    }
    if !matches!(packet.protocol, TCP | UDP) {
        return None;
    }
    let mut converted = packet.clone();
    if is_ipv6 {
        converted.source = Ipv6Addr::UNSPECIFIED.into();
        converted.length = packet.length.saturating_add(HEADER_DIFFERENCE);
    } else {
        converted.source = Ipv4Addr::UNSPECIFIED.into();
        converted.length = packet.length.saturating_sub(HEADER_DIFFERENCE);
    }
    Some(converted)
}
