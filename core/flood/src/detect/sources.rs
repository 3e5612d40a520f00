//! Describes who sends a flood: its largest source prefixes, and whether the addresses look forged.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::net::IpAddr;

use ipnet::IpNet;
use serde::{Deserialize, Serialize};
use sluice_policy::Origin;

use crate::mine::{Packet, Pattern};

/// The number of prefixes, countries and autonomous systems that are named.
const TOP: usize = 5;
/// Fewer samples show no sign of forgery.
const MIN_SAMPLES: usize = 50;
/// A sixteenth of random IPv4 addresses is multicast.
const IMPOSSIBLE_SHARE: f64 = 0.02;
/// Sources count as scattered if this share of the samples has an address of its own.
const DISTINCT_SHARE: f64 = 0.8;
/// Hosts in fewer networks may well be at one distance.
const SCATTERED_NETWORKS: usize = 32;
const ONE_TTL_SHARE: f64 = 0.9;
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
        let counts = sum(packets.iter().map(|packet| (packet.source(), 1)));
        let prefixes = largest(sum(counts.iter().map(|(address, samples)| (network(*address), *samples))));
        // Reflectors send from their real addresses, however many there are.
        let is_reflected =
            |packet: &Packet| patterns.iter().any(|one| is_reflection(one) && one.matches(packet));
        let direct: Vec<&Packet> = packets.iter().copied().filter(|packet| !is_reflected(packet)).collect();
        Sources {
            samples: packets.len() as u64,
            addresses: counts.len() as u64,
            forged: forgery(&direct).filter(|_| 2 * direct.len() >= packets.len()).map(str::to_owned),
            prefixes: prefixes
                .map(|(prefix, samples)| (prefix, Group { samples, ..Group::default() }))
                .collect(),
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
            group.origin = busiest.map(|(address, _)| origin_of(*address)).unwrap_or_default();
        }
        let origins = sum(counts.into_iter().map(|(address, samples)| (origin_of(address), samples)));
        let groups = |part: fn(Origin) -> Origin| -> Vec<Group> {
            let parts = origins.iter().map(|(origin, samples)| (part(origin.clone()), *samples));
            let known = sum(parts.filter(|(origin, _)| !origin.is_empty()));
            largest(known).map(|(origin, samples)| Group { samples, origin }).collect()
        };
        self.countries = groups(|origin| Origin { country: origin.country, ..Origin::default() });
        self.systems = groups(|origin| Origin { country: None, ..origin });
    }
}

/// Later fragments mostly belong to amplified answers.
fn is_reflection(pattern: &Pattern) -> bool {
    ["-amplification", "-reflection", "-fragments"].iter().any(|end| pattern.vector().ends_with(end))
}

fn forgery(packets: &[&Packet]) -> Option<&'static str> {
    if packets.len() < MIN_SAMPLES {
        return None;
    }
    let share = |count: usize| count as f64 / packets.len() as f64;
    if share(packets.iter().filter(|packet| is_impossible(packet.source())).count()) >= IMPOSSIBLE_SHARE {
        return Some("some are addresses that no host can have");
    }
    let addresses = sum(packets.iter().map(|packet| (packet.source(), 1)));
    let networks = sum(addresses.keys().map(|address| (network(*address), 1)));
    // A large botnet is scattered too, but its hosts are at different, ordinary distances.
    if share(addresses.len()) < DISTINCT_SHARE {
        return None;
    }
    let commonest = sum(packets.iter().map(|packet| (packet.ttl, 1))).into_values().max().unwrap_or_default();
    if share(commonest as usize) >= ONE_TTL_SHARE {
        return (networks.len() >= SCATTERED_NETWORKS)
            .then_some("hardly any address repeats, yet all packets have travelled equally far");
    }
    // Hosts begin with a TTL of 64, 128 or 255, and a path rarely has more than 32 hops.
    let odd = packets.iter().filter(|packet| matches!(packet.ttl, 65..=95 | 129..=222)).count();
    (share(odd) >= ODD_TTL_SHARE).then_some("hardly any address repeats, and the TTLs fit no real path")
}

/// Private and reserved ranges do not count, because clusters use them.
fn is_impossible(address: IpAddr) -> bool {
    let is_unassigned = match address {
        IpAddr::V4(address) => address.octets()[0] == 0,
        IpAddr::V6(address) => matches!(address.segments()[0], 0x0100..0x2000 | 0x4000..0xfc00),
    };
    // DHCP clients send from the unspecified address.
    address.is_multicast() || address.is_loopback() || is_unassigned && !address.is_unspecified()
}

fn network(address: IpAddr) -> IpNet {
    IpNet::new(address, if address.is_ipv4() { 24 } else { 48 }).map_or(address.into(), |net| net.trunc())
}

fn sum<K: Ord>(counts: impl Iterator<Item = (K, u64)>) -> BTreeMap<K, u64> {
    let mut sums = BTreeMap::new();
    counts.for_each(|(key, count)| *sums.entry(key).or_default() += count);
    sums
}

fn largest<K>(sums: BTreeMap<K, u64>) -> impl Iterator<Item = (K, u64)> {
    let mut sums: Vec<_> = sums.into_iter().collect();
    sums.sort_by_key(|(_, samples)| Reverse(*samples));
    sums.into_iter().take(TOP)
}
