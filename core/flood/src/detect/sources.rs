//! Describes who sends a flood: its largest source prefixes, and whether the addresses look forged.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::net::IpAddr;

use ipnet::IpNet;
use serde::{Deserialize, Serialize};
use sluice_policy::Origin;

use crate::detect::settings::{PREFIX_V4, PREFIX_V6};
use crate::mine::{Packet, Pattern, count_where};

/// The number of prefixes, countries and autonomous systems that are named.
const MAX_NAMED: usize = 5;
/// Fewer samples show no sign of forgery.
const MIN_SAMPLES: usize = 50;
/// A sixteenth of random IPv4 addresses is multicast.
const IMPOSSIBLE_SHARE: f64 = 0.02;
/// Sources count as scattered if this share of the samples has an address of its own.
const DISTINCT_SHARE: f64 = 0.8;
/// Below this many networks, a shared TTL is no sign of forgery.
const SCATTERED_NETWORKS: usize = 32;
/// Scattered sources look forged if this share of their packets has the same TTL.
const ONE_TTL_SHARE: f64 = 0.9;
/// They also do if this share has a TTL that fits no real path.
const ODD_TTL_SHARE: f64 = 0.25;

/// The sources in the recent samples of a flood. Stored mitigation records contain it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Sources {
    pub samples: u64,
    pub addresses: u64,
    /// Why the addresses look forged.
    pub forged: Option<String>,
    /// Each list has its largest group first.
    pub prefixes: Vec<(IpNet, Group)>,
    pub countries: Vec<Group>,
    pub systems: Vec<Group>,
    /// The samples of each address, until [`Sources::locate`] has used them.
    #[serde(skip)]
    counts: BTreeMap<IpAddr, u64>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Group {
    pub samples: u64,
    pub origin: Origin,
}

impl Sources {
    /// `patterns` are those of the flood, if it has any.
    pub fn of(packets: &[&Packet], patterns: &[Pattern]) -> Sources {
        let counts = sum_by_key(packets.iter().map(|packet| (packet.source(), 1)));
        let by_prefix = sum_by_key(counts.iter().map(|(address, samples)| (network_of(*address), *samples)));
        let prefixes =
            largest(by_prefix).map(|(prefix, samples)| (prefix, Group { samples, ..Group::default() }));

        // Reflectors send from their real addresses, however many there are.
        let is_reflected = |packet: &Packet| {
            patterns.iter().any(|pattern| is_reflection(pattern) && pattern.matches(packet))
        };
        let direct: Vec<&Packet> = packets.iter().copied().filter(|packet| !is_reflected(packet)).collect();
        let is_mostly_direct = 2 * direct.len() >= packets.len();
        let forged = if is_mostly_direct { sign_of_forgery(&direct) } else { None };

        Sources {
            samples: packets.len() as u64,
            addresses: counts.len() as u64,
            forged: forged.map(str::to_owned),
            prefixes: prefixes.collect(),
            counts,
            ..Sources::default()
        }
    }

    pub fn is_empty(&self) -> bool {
        self.samples == 0
    }

    /// Adds the countries and autonomous systems. A prefix gets those of its busiest address.
    pub fn locate(&mut self, origin_of: impl Fn(IpAddr) -> Origin) {
        let counts = std::mem::take(&mut self.counts);
        for (prefix, group) in &mut self.prefixes {
            let busiest =
                counts.range(prefix.network()..=prefix.broadcast()).max_by_key(|(_, samples)| **samples);
            group.origin = busiest.map_or_default(|(address, _)| origin_of(*address));
        }
        let origins = sum_by_key(counts.into_iter().map(|(address, samples)| (origin_of(address), samples)));
        self.countries =
            largest_groups(&origins, |origin| Origin { country: origin.country, ..Origin::default() });
        self.systems = largest_groups(&origins, |origin| Origin { country: None, ..origin });
    }
}

/// Groups the samples by the part of their origin that `part_of` keeps. An unknown part forms no group.
fn largest_groups(origins: &BTreeMap<Origin, u64>, part_of: fn(Origin) -> Origin) -> Vec<Group> {
    let parts = origins.iter().map(|(origin, samples)| (part_of(origin.clone()), *samples));
    let known_parts = sum_by_key(parts.filter(|(origin, _)| !origin.is_empty()));
    largest(known_parts).map(|(origin, samples)| Group { samples, origin }).collect()
}

/// Whether the pattern's packets come from reflectors. Later fragments count, because they mostly belong to amplified answers.
fn is_reflection(pattern: &Pattern) -> bool {
    ["-amplification", "-reflection", "-fragments"].iter().any(|end| pattern.vector().ends_with(end))
}

fn sign_of_forgery(packets: &[&Packet]) -> Option<&'static str> {
    if packets.len() < MIN_SAMPLES {
        return None;
    }
    let share = |count: usize| count as f64 / packets.len() as f64;

    let impossible = count_where(packets, |packet| is_impossible(packet.source()));
    if share(impossible) >= IMPOSSIBLE_SHARE {
        return Some("some are addresses that no host can have");
    }

    let addresses = sum_by_key(packets.iter().map(|packet| (packet.source(), 1)));
    if share(addresses.len()) < DISTINCT_SHARE {
        return None;
    }

    // A large botnet is scattered too, but its hosts are at different, ordinary distances.
    let ttls = sum_by_key(packets.iter().map(|packet| (packet.ttl, 1)));
    let with_commonest_ttl = ttls.into_values().max().unwrap_or_default();
    if share(with_commonest_ttl as usize) >= ONE_TTL_SHARE {
        let networks = sum_by_key(addresses.keys().map(|address| (network_of(*address), 1)));
        if networks.len() < SCATTERED_NETWORKS {
            return None;
        }
        return Some("hardly any address repeats, yet all packets have travelled equally far");
    }

    // Hosts begin with a TTL of 64, 128 or 255, and a path rarely has more than 32 hops.
    let with_odd_ttl = count_where(packets, |packet| matches!(packet.ttl, 65..=95 | 129..=222));
    if share(with_odd_ttl) >= ODD_TTL_SHARE {
        return Some("hardly any address repeats, and the TTLs fit no real path");
    }
    None
}

/// Whether no host can send from this address. Private and reserved ranges do not count, because clusters use them.
fn is_impossible(address: IpAddr) -> bool {
    // In IPv4 that is 0.0.0.0/8. In IPv6 it is the space on both sides of the global unicast range, 2000::/3.
    let is_unassigned = match address {
        IpAddr::V4(address) => address.octets()[0] == 0,
        IpAddr::V6(address) => matches!(address.segments()[0], 0x0100..0x2000 | 0x4000..0xfc00),
    };
    // DHCP clients send from the unspecified address.
    address.is_multicast() || address.is_loopback() || (is_unassigned && !address.is_unspecified())
}

fn network_of(address: IpAddr) -> IpNet {
    let length = if address.is_ipv4() { PREFIX_V4 } else { PREFIX_V6 };
    IpNet::new(address, length).map_or(address.into(), |net| net.trunc())
}

fn sum_by_key<K: Ord>(counts: impl Iterator<Item = (K, u64)>) -> BTreeMap<K, u64> {
    let mut sums = BTreeMap::new();
    for (key, count) in counts {
        *sums.entry(key).or_default() += count;
    }
    sums
}

/// Yields the [`MAX_NAMED`] keys with the largest sums, the largest first.
fn largest<K>(sums: BTreeMap<K, u64>) -> impl Iterator<Item = (K, u64)> {
    let mut sums: Vec<_> = sums.into_iter().collect();
    sums.sort_by_key(|(_, samples)| Reverse(*samples));
    sums.into_iter().take(MAX_NAMED)
}
