//! The mining loop: find the best pattern, remove its samples, repeat.

use std::collections::BTreeSet;

use serde::Serialize;

use crate::mine::baseline::Baseline;
use crate::mine::candidate::{Candidate, Seed};
use crate::mine::condition::Conditions;
use crate::mine::counts;
use crate::mine::packet::{Fragment, Packet};
use crate::mine::pattern::Pattern;
use crate::mine::safety::{Refusal, Samples};
use crate::mine::search::{self, EntryBudget};
use crate::mine::seeds::Seeds;

pub(crate) const DEFAULT_MAX_PATTERNS: usize = 8;
const DEFAULT_MAX_PAYLOAD_ENTRIES: usize = 8;
/// An uncovered share of the excess above this is reported.
const NOTABLE_SHARE: f64 = 0.1;
/// The share of ordinary traffic that is assumed for that report if the excess is unknown.
const ASSUMED_ORDINARY_SHARE: f64 = 0.1;
/// The excess counts as covered once the patterns match this share of it.
const COVERED_PERCENT: usize = 98;
/// A pattern gets a second one for later fragments if it matches this many first fragments.
const MIN_FIRST_FRAGMENTS: usize = 2;

#[derive(Clone, Debug, Default)]
pub struct Options {
    /// Default: 8.
    pub max_patterns: Option<usize>,
    /// The most distinct `payload` entries over all patterns, including `tcpWindow` and `ipId`. Default: 8.
    pub max_payload_entries: Option<usize>,
    /// The share of the attack sample that is above the usual rate, if known. The rest is ordinary traffic.
    pub excess_share: Option<f64>,
    /// The packets come from live nodes, so a pattern must also fit their [`Reaction`](crate::mine::Reaction)s.
    pub uses_reactions: bool,
}

#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Analysis {
    /// In the order in which they were found.
    pub patterns: Vec<Pattern>,
    /// The share of the attack sample that at least one pattern matches.
    pub covered: f64,
    /// The reason why a notable part of the attack sample has no safe pattern.
    pub remainder: Option<String>,
}

/// Finds patterns that are frequent in `attack` and safe to drop. The same input always gives the same result.
pub fn mine(attack: &[Packet], baseline: &[Packet], options: &Options) -> Analysis {
    let baseline = Baseline::new(baseline);
    let excess_share =
        options.excess_share.filter(|share| share.is_finite()).map(|share| share.clamp(0.0, 1.0));
    let excess = excess_share.map(|share| (share * attack.len() as f64) as usize);
    let limit = options.max_payload_entries.unwrap_or(DEFAULT_MAX_PAYLOAD_ENTRIES);
    let mut budget = EntryBudget { used: BTreeSet::new(), limit };
    let mut uncovered: Vec<&Packet> = attack.iter().collect();
    let mut patterns = Vec::new();
    let mut accepted = Vec::new();

    let reason = loop {
        if patterns.len() >= options.max_patterns.unwrap_or(DEFAULT_MAX_PATTERNS) {
            break "the limit on the number of patterns is reached";
        }
        let samples = Samples {
            baseline: &baseline,
            uncovered: &uncovered,
            total: attack.len(),
            excess,
            uses_reactions: options.uses_reactions,
        };
        let candidate = match next_candidate(&samples, &accepted, &budget) {
            Ok(candidate) => candidate,
            Err(Some(refusal)) => break refusal.reason(),
            Err(None) => break "too few of them have anything in common",
        };
        let pattern = Pattern::new(&candidate, attack, baseline.samples, options.uses_reactions);
        budget.used.extend(candidate.conditions.payload_entries().cloned());
        accepted.push(Accepted::of(candidate));
        uncovered.retain(|packet| !pattern.matches(packet));
        patterns.push(pattern);
    };
    let covered = counts::share(attack.len() - uncovered.len(), attack.len());
    let flood_share = excess_share.unwrap_or(1.0 - ASSUMED_ORDINARY_SHARE);
    let has_remainder = !attack.is_empty() && covered < flood_share * (1.0 - NOTABLE_SHARE);
    let uncovered_percent = (1.0 - covered) * 100.0;
    let remainder = has_remainder
        .then(|| format!("{uncovered_percent:.0}% of the sampled packets have no safe pattern: {reason}"));
    Analysis { patterns, covered, remainder }
}

struct Accepted {
    conditions: Conditions,
    has_fragments: bool,
}

impl Accepted {
    fn of(candidate: Candidate) -> Accepted {
        let first_fragments =
            counts::count_where(&candidate.members, |packet| packet.fragment == Fragment::First);
        Accepted { conditions: candidate.conditions, has_fragments: first_fragments >= MIN_FIRST_FRAGMENTS }
    }
}

/// Returns the best safe candidate, or else the reason against the refused ones if there were any.
///
/// It searches the specific seeds before the general ones, so that two vectors do not merge into one vague pattern.
fn next_candidate<'a>(
    samples: &Samples<'a>,
    accepted: &[Accepted],
    budget: &EntryBudget,
) -> Result<Candidate<'a>, Option<Refusal>> {
    let families = [false, true].map(|is_ipv6| Seeds::new(samples.uncovered, is_ipv6));
    let mut specific: Vec<Seed> = Vec::new();
    for seeds in &families {
        specific.extend(seeds.known(samples.baseline));
        for pattern in accepted {
            specific.extend(seeds.side_effects(&pattern.conditions, pattern.has_fragments));
        }
    }
    let refusal = match search::best(specific, samples, budget) {
        Ok(candidate) => return Ok(candidate),
        Err(refusal) => refusal,
    };

    // Once the excess is covered, the rest is ordinary traffic.
    let covered = samples.total - samples.uncovered.len();
    if samples.excess.is_some_and(|excess| covered * 100 >= excess * COVERED_PERCENT) {
        return Err(refusal);
    }
    let general = families.iter().flat_map(Seeds::frequent).collect();
    search::best(general, samples, budget)
}
