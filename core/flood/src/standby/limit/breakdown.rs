//! Names the heaviest sources of a service's load, and estimates what a limit leaves to each.

use std::collections::BTreeMap;
use std::net::IpAddr;

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

use crate::tuning::TUNING;

const MAX_NAMED: usize = 8;
/// A network with fewer samples may be among the heaviest only by chance.
const MIN_SAMPLES: usize = 3;

/// Reports and records contain its JSON.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Breakdown {
    /// The sources above the equal share, the heaviest first.
    pub heaviest: Vec<HeavySource>,
    /// The rate that the limit leaves to each heavy network. `None` if the traffic has no such networks.
    pub equal_share: Option<u32>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct HeavySource {
    /// A network, or the one source that sends most of its network's traffic.
    pub prefix: IpNet,
    pub per_second: u32,
}

#[derive(Default)]
struct Network {
    per_second: f64,
    samples: usize,
    sources: BTreeMap<IpNet, f64>,
}

/// Returns the addresses that a limit counts as one source.
pub fn source_of(address: IpAddr) -> IpNet {
    IpNet::new_assert(address, if address.is_ipv4() { 32 } else { 64 }).trunc()
}

/// Returns the addresses that get one share together.
pub(in crate::standby) fn network_of(address: IpAddr) -> IpNet {
    IpNet::new_assert(address, if address.is_ipv4() { 24 } else { 48 }).trunc()
}

impl Breakdown {
    /// Finds the networks that the `limit` holds back.
    /// `samples` yields the source of each sample, and the packets per second for which it stands.
    pub(in crate::standby) fn of(samples: impl Iterator<Item = (IpAddr, f64)>, limit: u32) -> Breakdown {
        let mut networks = BTreeMap::<IpNet, Network>::new();
        for (address, per_second) in samples {
            let network = networks.entry(network_of(address)).or_default();
            network.per_second += per_second;
            network.samples += 1;
            *network.sources.entry(source_of(address)).or_default() += per_second;
        }
        let mut networks = Vec::from_iter(networks);
        networks.sort_by(|(_, a), (_, b)| b.per_second.total_cmp(&a.per_second));
        let rates = Vec::from_iter(networks.iter().map(|(_, network)| network.per_second));
        let Some(share) = equal_share(&rates, limit.into()) else { return Breakdown::default() };
        networks.retain(|(_, network)| network.per_second > share && network.samples >= MIN_SAMPLES);
        Breakdown {
            heaviest: networks
                .iter()
                .take(MAX_NAMED)
                .map(|(prefix, network)| network.heavy_source(*prefix))
                .collect(),
            equal_share: (!networks.is_empty()).then_some(share.ceil() as u32),
        }
    }

    pub fn is_empty(&self) -> bool {
        *self == Breakdown::default()
    }

    /// Removes what a faulty node may have reported beyond the usual length.
    #[must_use]
    pub(crate) fn bounded(&self) -> Breakdown {
        let heaviest = self.heaviest.iter().copied().take(MAX_NAMED).collect();
        Breakdown { heaviest, equal_share: self.equal_share }
    }
}

impl Network {
    fn heavy_source(&self, network_prefix: IpNet) -> HeavySource {
        let dominant =
            self.sources.iter().find(|(_, rate)| **rate >= TUNING.dominant_share * self.per_second);
        let (prefix, per_second) = dominant.unwrap_or((&network_prefix, &self.per_second));
        HeavySource { prefix: *prefix, per_second: per_second.round() as u32 }
    }
}

/// Returns the rate to which the heaviest must be held so that all fit into the limit. `rates` has the highest first.
fn equal_share(rates: &[f64], limit: f64) -> Option<f64> {
    // The lightest network comes first. One that needs less than its share leaves the rest to the heavier ones.
    let mut remaining = limit;
    for (position, rate) in rates.iter().enumerate().rev() {
        let remaining_networks = position + 1;
        let share = remaining / remaining_networks as f64;
        if *rate > share {
            return Some(share);
        }
        remaining -= rate;
    }
    None
}
