//! The state that earlier packets leave: token buckets and the ports of fragmented datagrams. It is exact, whereas the
//! kernel's tables have a fixed size.

use std::collections::HashMap;
use std::net::{IpAddr, Ipv6Addr};
use std::ops::Range;
use std::time::Duration;

use ipnet::IpNet;
use sluice_policy::{Filter, Hook, LimitKey, RateLimit, Rule};

use crate::packet::{Packet, Ports};

/// The state of one node. All interfaces must share it, because rate limits apply per node.
#[derive(Clone, Debug, Default)]
pub struct Limits {
    /// The time at which each bucket is full again. It is in ns multiplied by the
    /// rate, which avoids rounding.
    full_at: HashMap<Bucket, u128>,
    fragmented: HashMap<Datagram, Ports>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Bucket {
    filter_uid: String,
    rule: String,
    key: Key,
}

/// The fields that all fragments of a datagram share.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Datagram {
    pub source: IpAddr,
    pub destination: IpAddr,
    pub protocol: u8,
    pub identification: u32,
}

const NS_PER_SECOND: u128 = 1_000_000_000;
/// The position of the source address in an Ethernet frame.
const SOURCE_MAC: Range<usize> = 6..12;

/// The properties of a packet that rate limits use.
pub(crate) struct Arrival<'l> {
    /// The state and the arrival time. With `None`, the packet is within all rate limits.
    state: Option<(&'l mut Limits, Duration)>,
    /// Frame length in bytes.
    length: usize,
    source_mac: u128,
}

impl<'l> Arrival<'l> {
    pub fn new(frame: &[u8], state: Option<(&'l mut Limits, Duration)>) -> Arrival<'l> {
        let source_mac = frame.get(SOURCE_MAC).unwrap_or_default();
        let source_mac = source_mac.iter().fold(0, |mac, byte| mac << 8 | u128::from(*byte));
        Arrival { state, length: frame.len(), source_mac }
    }

    /// Charges the packet to its bucket. Returns false, and charges nothing, if the packet exceeds the rate.
    pub fn try_charge(&mut self, filter: &Filter, rule: &Rule, limit: &RateLimit, packet: &Packet) -> bool {
        let key = self.key(limit.per, packet);
        let Some((limits, time)) = &mut self.state else { return true };
        let amount = if limit.rate.counts_bytes() { self.length } else { 1 };
        // Times are in ns multiplied by the rate's amount. In that unit, one packet or byte costs `period`.
        let period = u128::from(limit.rate.seconds()) * NS_PER_SECOND;
        let now = time.as_nanos() * u128::from(limit.rate.amount());
        let bucket = Bucket { filter_uid: filter.object.uid.clone(), rule: rule.name.clone(), key };
        let full_at = limits.full_at.entry(bucket).or_default();
        let cost = amount as u128 * period;
        let burst = u128::from(limit.burst) * period;
        // At the tc hooks, a packet that is longer than the burst may overdraw a full bucket.
        let allowed_debt = if packet.hook == Hook::Xdp { burst } else { burst.max(cost) };
        let next = (*full_at).max(now) + cost;
        if next - now > allowed_debt {
            return false;
        }
        *full_at = next;
        true
    }

    /// Records the ports of a first fragment, or recalls them for a later one.
    pub fn record_or_recall_ports(&mut self, datagram: Datagram, ports: Option<Ports>) -> Option<Ports> {
        let Some((limits, _)) = &mut self.state else { return ports };
        if let Some(ports) = ports {
            limits.fragmented.insert(datagram, ports);
        }
        limits.fragmented.get(&datagram).copied()
    }

    fn key(&self, per: LimitKey, packet: &Packet) -> Key {
        let (source, destination) = packet.ip.map(|ip| (ip.source, ip.destination)).unzip();
        match per {
            LimitKey::Rule => Key::Rule,
            LimitKey::Source => Key::of_network(source, 32, LimitKey::SOURCE_LENGTH_V6),
            LimitKey::Destination => Key::of(destination),
            LimitKey::SourcePrefix { v4, v6 } => Key::of_network(source, v4, v6),
            LimitKey::SourceMac => Key::Mac(self.source_mac),
        }
    }
}

/// The key of a rule's bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Key {
    Rule,
    Address(IpAddr),
    Mac(u128),
}

impl Key {
    /// Packets without an address share the bucket of `::`.
    fn of(address: Option<IpAddr>) -> Key {
        Key::Address(address.unwrap_or(Ipv6Addr::UNSPECIFIED.into()))
    }

    fn of_network(address: Option<IpAddr>, length_v4: u8, length_v6: u8) -> Key {
        let length = if address.is_some_and(|address| address.is_ipv4()) { length_v4 } else { length_v6 };
        let network = address.and_then(|address| IpNet::new(address, length).ok());
        Key::of(network.map(|network| network.network()))
    }
}
