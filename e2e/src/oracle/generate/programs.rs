//! Adds `dns`, `p0f` and `pcap` matches to random rules.

use std::sync::LazyLock;

use rand::RngExt;
use rand::seq::IndexedRandom;
use sluice_abi::MAX_CHECKED_RULES;
use sluice_policy::{Filter, Match, Patterns};

use crate::oracle::policies::patterns::examples;

static EXAMPLES: LazyLock<Vec<Match>> = LazyLock::new(examples);

/// Changes one node in three.
pub fn add(rng: &mut impl RngExt, filters: &mut [Filter]) {
    if !rng.random_bool(1.0 / 3.0) {
        return;
    }
    for rule in filters.iter_mut().flat_map(|filter| &mut filter.rules).take(MAX_CHECKED_RULES) {
        let chosen = EXAMPLES.choose(rng).filter(|_| rng.random_bool(0.5));
        if let Some(example) = chosen.filter(|example| is_valid(&example.patterns, &rule.matches)) {
            rule.matches.patterns = example.patterns.clone();
        }
    }
}

/// Validation rejects patterns that the other fields exclude.
fn is_valid(patterns: &Patterns, others: &Match) -> bool {
    let protocol = if patterns.dns.is_some() { 17 } else { 6 };
    let allows_protocol = others.protocols.is_empty() || others.protocols.contains(&protocol);
    !patterns.is_layer4() || (allows_protocol && others.icmp.is_empty() && others.tcp_flags.is_none())
}
