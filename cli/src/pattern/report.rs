//! The result of the command, from which every output format is written.

use std::collections::{BTreeMap, BTreeSet};

use ipnet::IpNet;
use serde::Serialize;
use sluice_admit::export_mined_match;
use sluice_crds::{AddressMatch, Cidr, Match};
use sluice_flood::mine::{Analysis, Evidence, FlowSpec, MIN_BASELINE_SAMPLES, Packet, Pattern};

use super::sample::Sample;

/// A rule is restricted to the attacked addresses, or else their networks, if there are at most this many.
const MAX_DESTINATIONS: usize = 8;
const HOSTS: PrefixLengths = PrefixLengths { ipv4: 32, ipv6: 128 };
const NETWORKS: PrefixLengths = PrefixLengths { ipv4: 24, ipv6: 64 };

struct PrefixLengths {
    ipv4: u8,
    ipv6: u8,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Report {
    pub attack: Size,
    pub baseline: Size,
    pub patterns: Vec<PatternReport>,
    /// The share of the attack capture that the patterns match, from 0 to 1.
    pub covered: f64,
    /// The reason why a notable part of the attack has no safe pattern.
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
pub struct PatternReport {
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
    /// Never empty, because a router would apply a rule without a destination to all of its customers.
    pub flowspec_destinations: Vec<IpNet>,
    /// The baseline samples that the FlowSpec rule matches, at any destination.
    pub flowspec_baseline_matches: usize,
    pub evidence: Evidence,
}

impl Report {
    pub fn new(analysis: &Analysis, attack: &Sample, baseline: &Sample) -> Report {
        let mut count_by_vector: BTreeMap<&str, usize> = BTreeMap::new();
        let mut patterns = Vec::new();
        for pattern in &analysis.patterns {
            let vector = pattern.vector();
            let count = count_by_vector.entry(vector).or_default();
            *count += 1;
            let name = if *count == 1 { vector.to_owned() } else { format!("{vector}-{count}") };
            patterns.push(PatternReport::new(name, pattern, &attack.packets, &baseline.packets));
        }
        let size = |sample: &Sample| Size { packets: sample.total, sampled: sample.packets.len() };
        Report {
            attack: size(attack),
            baseline: size(baseline),
            patterns,
            covered: analysis.covered,
            remainder: analysis.remainder.clone(),
            notes: baseline_note(baseline.total).into_iter().collect(),
        }
    }
}

impl PatternReport {
    fn new(name: String, pattern: &Pattern, attack: &[Packet], baseline: &[Packet]) -> PatternReport {
        let attacked = attacked_prefixes(pattern, attack);
        let destinations = if attacked.len() <= MAX_DESTINATIONS { attacked.clone() } else { Vec::new() };
        let cidrs: Vec<Cidr> = destinations.iter().map(|prefix| Cidr(prefix.to_string())).collect();
        let addresses = (!cidrs.is_empty()).then(|| AddressMatch { cidrs, ..AddressMatch::default() });
        PatternReport {
            name,
            vector: pattern.vector().to_owned(),
            destinations,
            matches: Match { destinations: addresses, ..export_mined_match(&pattern.to_match()) },
            tcpdump: pattern.tcpdump(),
            flowspec: pattern.flowspec(),
            flowspec_destinations: attacked,
            flowspec_baseline_matches: baseline
                .iter()
                .filter(|packet| pattern.flowspec_matches(packet))
                .count(),
            evidence: pattern.evidence().clone(),
        }
    }
}

/// Returns the attacked hosts if they are few, and otherwise all of their networks.
fn attacked_prefixes(pattern: &Pattern, attack: &[Packet]) -> Vec<IpNet> {
    let hosts = destination_prefixes(pattern, attack, HOSTS);
    if hosts.len() <= MAX_DESTINATIONS {
        return hosts;
    }
    destination_prefixes(pattern, attack, NETWORKS)
}

/// Returns the sorted, distinct prefixes to which the pattern's packets go.
fn destination_prefixes(pattern: &Pattern, attack: &[Packet], lengths: PrefixLengths) -> Vec<IpNet> {
    let mut prefixes = BTreeSet::new();
    for packet in attack.iter().filter(|packet| pattern.matches(packet)) {
        let address = packet.destination();
        let length = if address.is_ipv4() { lengths.ipv4 } else { lengths.ipv6 };
        if let Ok(prefix) = IpNet::new(address, length) {
            prefixes.insert(prefix.trunc());
        }
    }
    prefixes.into_iter().collect()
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
