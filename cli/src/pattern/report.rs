//! The result of the command, from which every output format is written.

use std::collections::{BTreeMap, BTreeSet};

use ipnet::IpNet;
use serde::Serialize;
use sluice_crds::{AddressMatch, Cidr, Match};
use sluice_mine::{Analysis, Evidence, FlowSpec, MIN_BASELINE_SAMPLES, Packet, Pattern};

use super::sample::Sample;

/// A rule is restricted to the attacked addresses, or else their networks, if there are at most this many.
const MAX_DESTINATIONS: usize = 8;
/// Prefix lengths for IPv4 and IPv6 to try: hosts, then networks.
const PREFIX_LENGTHS: [(u8, u8); 2] = [(32, 128), (24, 64)];

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Report {
    pub attack: Size,
    pub baseline: Size,
    pub patterns: Vec<Found>,
    pub covered: f64,
    pub remainder: Option<String>,
    pub notes: Vec<String>,
}

#[derive(Serialize)]
pub struct Size {
    pub packets: usize,
    pub sampled: usize,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Found {
    /// The vector's name, numbered if an earlier pattern has the same one.
    pub name: String,
    pub vector: String,
    /// Empty if the attacked addresses are too many to list.
    pub destinations: Vec<IpNet>,
    /// Includes the destinations.
    #[serde(rename = "match")]
    pub matches: Match,
    /// `None` if tcpdump cannot express the match.
    pub tcpdump: Option<String>,
    pub flowspec: FlowSpec,
    /// The baseline samples that the FlowSpec rule matches, at any destination.
    pub flowspec_baseline_matches: usize,
    pub evidence: Evidence,
}

impl Report {
    pub fn new(analysis: &Analysis, attack: &Sample, baseline: &Sample) -> Report {
        let mut uses: BTreeMap<&str, usize> = BTreeMap::new();
        let patterns = analysis.patterns.iter().map(|pattern| {
            let vector = pattern.vector();
            let name = match *uses.entry(vector).and_modify(|count| *count += 1).or_insert(1) {
                1 => vector.to_owned(),
                count => format!("{vector}-{count}"),
            };
            Found::new(name, pattern, &attack.packets, &baseline.packets)
        });
        let size = |sample: &Sample| Size { packets: sample.total, sampled: sample.packets.len() };
        Report {
            attack: size(attack),
            baseline: size(baseline),
            patterns: patterns.collect(),
            covered: analysis.covered,
            remainder: analysis.remainder.clone(),
            notes: baseline_note(baseline.total).into_iter().collect(),
        }
    }
}

impl Found {
    fn new(name: String, pattern: &Pattern, attack: &[Packet], baseline: &[Packet]) -> Found {
        let destinations = destinations(pattern, attack);
        let cidrs: Vec<Cidr> = destinations.iter().map(|prefix| Cidr(prefix.to_string())).collect();
        let addresses = (!cidrs.is_empty()).then(|| AddressMatch { cidrs, ..AddressMatch::default() });
        Found {
            name,
            vector: pattern.vector().to_owned(),
            destinations,
            matches: Match { destinations: addresses, ..pattern.to_match() },
            tcpdump: pattern.tcpdump(),
            flowspec: pattern.flowspec(),
            flowspec_baseline_matches: baseline
                .iter()
                .filter(|packet| pattern.flowspec_matches(packet))
                .count(),
            evidence: pattern.evidence().clone(),
        }
    }
}

fn destinations(pattern: &Pattern, attack: &[Packet]) -> Vec<IpNet> {
    let prefixes = |(v4, v6): (u8, u8)| -> BTreeSet<IpNet> {
        let addresses = attack.iter().filter(|packet| pattern.matches(packet)).map(Packet::destination);
        let prefixes =
            addresses.filter_map(|address| IpNet::new(address, if address.is_ipv4() { v4 } else { v6 }).ok());
        prefixes.map(|prefix| prefix.trunc()).collect()
    };
    let few = PREFIX_LENGTHS.into_iter().map(prefixes).find(|prefixes| prefixes.len() <= MAX_DESTINATIONS);
    few.into_iter().flatten().collect()
}

fn baseline_note(packets: usize) -> Option<String> {
    let problem = match packets {
        0 => "there is no baseline".to_owned(),
        1..MIN_BASELINE_SAMPLES => format!("the baseline has only {packets} IP packets"),
        _ => return None,
    };
    Some(format!(
        "{problem}, so only known reflection vectors and abnormal packets get a pattern; pass --baseline with at least \
         {MIN_BASELINE_SAMPLES} packets of ordinary traffic"
    ))
}
