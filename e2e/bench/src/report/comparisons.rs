//! Compares rows of one run with each other and with their targets. A difference within the error is a tie.

use serde::Serialize;

use super::spread::Spread;
use crate::cases::{Bar, Label};

/// Two loads of the same program. Their difference is the least error of any comparison between programs.
const COPIES: (&str, &str) = ("1 rule, UDP port, second copy, hit", "1 rule, UDP port, hit");

/// The comparisons that the documentation quotes: a name, Sluice's row and the other row.
const PAIRS: [(&str, &str, &str); 13] = [
    ("one port / a second copy of that program", COPIES.1, COPIES.0),
    ("one port / xdp-filter", "1 rule, UDP port, hit", "xdp-filter, UDP port, hit"),
    ("one address / xdp-filter", "1 rule, source, hit", "xdp-filter, 1 address, hit"),
    (
        "10,000 addresses, hit / xdp-filter",
        "a set of 10,000 addresses, random hit",
        "xdp-filter, 10,000 addresses, random hit",
    ),
    (
        "10,000 addresses, miss / xdp-filter",
        "a set of 10,000 addresses, random miss",
        "xdp-filter, 10,000 addresses, random miss",
    ),
    (
        "1,000,000 prefixes, hit / LPM trie",
        "a set of 1,000,000 prefixes, random hit",
        "kernel LPM trie, 1,000,000 prefixes, random hit",
    ),
    ("challenged SYN / the kernel's cookies", "SYN, Sluice's challenge", "SYN, the kernel's cookies"),
    ("challenged SYN / SYNPROXY", "SYN, Sluice's challenge", "SYN, nftables' SYNPROXY"),
    (
        "rate limit with bans / without",
        "rate limit with bans, 10,000 sources",
        "rate limit per source, 10,000 sources",
    ),
    ("with sampling / without", "1 rule, UDP port, sampling 1:1000, no match", "1 rule, UDP port, no match"),
    ("edge while drops runs / without", "edge while drops runs, TCP to the node", "edge, TCP to the node"),
    (
        "capture of no frame / tcpdump",
        "UDP socket, Sluice with 1 rule, capture of no frame",
        "UDP socket, Sluice with 1 rule, tcpdump of no frame",
    ),
    (
        "capture of every frame / tcpdump",
        "UDP socket, Sluice with 1 rule, capture of every frame",
        "UDP socket, Sluice with 1 rule, tcpdump of every frame",
    ),
];

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Outcome {
    Lower,
    Tie,
    Higher,
}

#[derive(Debug, Serialize)]
pub struct Comparison {
    pub name: String,
    pub ratio: f64,
    pub error: f64,
    pub outcome: Outcome,
}

/// The most that a row may cost, in the row's unit.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct Target {
    pub most: f64,
    pub outcome: Outcome,
}

impl Target {
    pub fn describe(&self) -> String {
        let result = match self.outcome {
            Outcome::Lower => "",
            Outcome::Tie => " tie",
            Outcome::Higher => " missed",
        };
        format!("{:.2}{result}", self.most)
    }
}

/// The cost of each row in each process.
#[derive(Default)]
pub struct Costs<'a> {
    pub current: Vec<(&'a Label, Vec<f64>)>,
    /// The same for the previous release.
    pub former: Vec<(&'a Label, Vec<f64>)>,
}

impl Costs<'_> {
    /// Leaves out the comparisons whose rows were not measured.
    pub fn comparisons(&self) -> Vec<Comparison> {
        let compare = |(name, ours, other)| Some(self.compare(name, self.of(ours)?, self.of(other)?));
        PAIRS.into_iter().filter_map(compare).collect()
    }

    pub fn against_former(&self, label: &Label) -> Option<Comparison> {
        Some(self.compare(&label.name, self.of(&label.name)?, find(&self.former, &label.name)?))
    }

    fn compare(&self, name: &str, costs: &[f64], others: &[f64]) -> Comparison {
        let (ratio, error) = self.ratio(costs, others);
        Comparison { name: name.to_owned(), ratio, error, outcome: outcome(ratio, error) }
    }

    pub fn target(&self, label: &Label) -> Option<Target> {
        let costs = self.of(&label.name)?;
        let allowed: Vec<f64> = match label.bar.as_ref()? {
            Bar::Rows(times, other) => self.of(other)?.iter().map(|cost| cost * times).collect(),
            Bar::Above(empties, other) => self.of(other)?.iter().map(|cost| cost + empties).collect(),
        };
        let (ratio, error) = self.ratio(costs, &allowed);
        Some(Target { most: Spread::of(allowed.into_iter()).median, outcome: outcome(ratio, error) })
    }

    fn of(&self, name: &str) -> Option<&[f64]> {
        find(&self.current, name)
    }

    /// Divides within each process. Returns the median and its error.
    fn ratio(&self, costs: &[f64], others: &[f64]) -> (f64, f64) {
        let ratios = |costs: &[f64], others: &[f64]| {
            Spread::of(costs.iter().zip(others).map(|(cost, other)| cost / other))
        };
        let copies = self.of(COPIES.0).zip(self.of(COPIES.1)).map(|(copy, original)| ratios(copy, original));
        let least_error = copies.map_or(0.0, |copies| (copies.most - 1.0).max(1.0 - copies.least));
        let found = ratios(costs, others);
        (found.median, found.error().max(least_error * found.median))
    }
}

fn find<'a>(rows: &'a [(&Label, Vec<f64>)], name: &str) -> Option<&'a [f64]> {
    rows.iter().find(|(label, _)| label.name == name).map(|(_, costs)| &costs[..])
}

fn outcome(ratio: f64, error: f64) -> Outcome {
    if (ratio - 1.0).abs() <= error {
        Outcome::Tie
    } else if ratio < 1.0 {
        Outcome::Lower
    } else {
        Outcome::Higher
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn label(name: &str, bar: Option<Bar>) -> Label {
        Label { name: name.to_owned(), ours: true, bar }
    }

    #[test]
    fn a_lead_is_a_tie_unless_it_exceeds_the_spread_and_the_difference_between_copies() {
        let [ours, copy, peer] = [COPIES.1, COPIES.0, PAIRS[1].2].map(|name| label(name, None));
        for (copy_costs, peer_costs, expected) in [
            ([1.01; 3], [1.05; 3], Outcome::Lower),
            ([1.01; 3], [0.95; 3], Outcome::Higher),
            ([1.0, 1.0, 1.06], [1.05; 3], Outcome::Tie),
            ([1.0; 3], [0.98, 1.05, 1.12], Outcome::Tie),
        ] {
            let current = vec![(&ours, vec![1.0; 3]), (&copy, copy_costs.into()), (&peer, peer_costs.into())];
            let costs = Costs { current, ..Costs::default() };
            assert_eq!(costs.comparisons()[1].outcome, expected, "{copy_costs:?}, {peer_costs:?}");
        }
    }

    #[test]
    fn a_target_may_be_relative_to_another_row() {
        let base = label("base", None);
        for (bar, most, expected) in [
            (Bar::Rows(1.5, "base".into()), 3.0, Outcome::Lower),
            (Bar::Above(0.5, "base".into()), 2.5, Outcome::Tie),
        ] {
            let row = label("row", Some(bar));
            let current = vec![(&base, vec![2.0; 3]), (&row, vec![2.4, 2.55, 2.7])];
            let target = Costs { current, ..Costs::default() }.target(&row).unwrap();
            assert_eq!((target.most, target.outcome), (most, expected));
        }
    }
}
