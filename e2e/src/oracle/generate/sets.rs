//! Generates random address sets and rules that reference them.

use ipnet::IpNet;
use rand::RngExt;
use sluice_interpret::Sets;
use sluice_policy::{Match, PrefixSet};

use super::{v4, v6};

/// The number of random addresses per family that pad a large set.
const FILLER_ADDRESSES: u32 = 3000;

pub fn random(rng: &mut impl RngExt) -> Sets {
    let count = if rng.random_bool(0.5) { rng.random_range(1..8) } else { 0 };
    (0..count).map(|number| (format!("s{number}"), nets(rng).into_iter().collect())).collect()
}

fn nets(rng: &mut impl RngExt) -> Vec<IpNet> {
    let few = rng.random_range(0..6);
    let mut nets: Vec<IpNet> =
        (0..few).map(|_| if rng.random() { v4(rng).into() } else { v6(rng).into() }).collect();
    if rng.random_bool(0.2) {
        // Add enough addresses to fill several blocks.
        nets.extend(
            (0..FILLER_ADDRESSES).map(|_| IpNet::from(std::net::IpAddr::V4(rng.random::<u32>().into()))),
        );
        nets.extend(
            (0..FILLER_ADDRESSES).map(|_| IpNet::from(std::net::IpAddr::V6(rng.random::<u128>().into()))),
        );
    }
    nets
}

/// Adds set references to the sources or destinations, either beside their prefixes or instead of them.
pub fn add(rng: &mut impl RngExt, sets: &Sets, matches: &mut Match) {
    if sets.is_empty() {
        return;
    }
    let names: Vec<&String> = sets.keys().collect();
    for side in [&mut matches.sources, &mut matches.destinations] {
        if rng.random_bool(0.7) {
            continue;
        }
        if rng.random_bool(0.6) {
            *side = None;
        }
        let side = side.get_or_insert_with(PrefixSet::default);
        for _ in 0..rng.random_range(1..4) {
            side.sets.push(names[rng.random_range(0..names.len())].clone());
        }
        side.sets.sort();
        side.sets.dedup();
    }
}
