//! Best-first search for the safe candidate that matches the most samples.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use crate::mine::candidate::{Candidate, Origin, Seed};
use crate::mine::condition::{Condition, Conditions};
use crate::mine::safety::{self, Refusal, Samples};
use crate::mine::{closure, refine};

/// The most candidates that one search examines. This bounds the time that mining takes.
const MAX_CANDIDATES: usize = 120;
/// Each `payload` entry lowers a candidate's score by this much, so the entry must be worth that coverage.
const ENTRY_PENALTY_PERCENT: usize = 1;
/// A candidate for all packets from a reflector's port, whether amplified or not, loses this much of its score.
const REFLECTOR_PORT_PENALTY_PERCENT: usize = 2;

/// The `payload` entries that accepted patterns use, and their limit.
pub(crate) struct EntryBudget {
    pub used: BTreeSet<Condition>,
    pub limit: usize,
}

impl EntryBudget {
    fn fits(&self, conditions: &Conditions) -> bool {
        let new_entries = conditions.payload_entries().filter(|entry| !self.used.contains(entry)).count();
        self.used.len() + new_entries <= self.limit
    }
}

/// Returns the first safe candidate. Otherwise returns the most specific reason against the large ones, if there were any.
pub(crate) fn best<'a>(
    seeds: Vec<Seed>,
    samples: &Samples<'a>,
    budget: &EntryBudget,
) -> Result<Candidate<'a>, Option<Refusal>> {
    let mut queue = Queue { samples, waiting: BTreeMap::new(), seen: BTreeSet::new() };
    for seed in seeds {
        queue.push(Candidate::new(seed, samples.uncovered));
    }
    let mut reason = None;
    for _ in 0..MAX_CANDIDATES {
        let Some((_, candidate)) = queue.waiting.pop_first() else { break };
        let closed = closure::close(&candidate, samples.baseline, |conditions| budget.fits(conditions));
        let refusal = match safety::check(&closed, samples) {
            Ok(()) if budget.fits(&closed.conditions) => return Ok(closed),
            Ok(()) => Refusal::PayloadEntries,
            Err(refusal) => refusal,
        };
        let is_large = candidate.members.len() * 2 >= samples.uncovered.len();
        // Most wide candidates match the baseline, so the reason against a large narrower one says more.
        if reason.is_none() || (reason == Some(Refusal::InBaseline) && is_large) {
            reason = Some(refusal);
        }
        let may_pass_if_narrower =
            !matches!(refusal, Refusal::ThinBaseline | Refusal::NoReactions | Refusal::PayloadEntries);
        if may_pass_if_narrower {
            queue.push_splits(&candidate, &closed);
        }
    }
    Err(reason)
}

/// Whether the closure has each condition of `narrower`. A condition on the value 0 counts too: the closure omits some of those on purpose.
fn is_implied(narrower: &Candidate, closed: &Candidate) -> bool {
    narrower.conditions.iter().all(|condition| {
        closed.conditions.get(condition.field) == Some(condition) || condition.ranges == [(0, 0)]
    })
}

/// The fewest samples for a pattern. Less suspicious packets need more, so that ordinary traffic does not qualify by chance.
fn min_support(origin: Origin, samples: &Samples) -> usize {
    struct Support {
        samples: usize,
        per_mille_of_flood: usize,
    }
    let support = match origin {
        Origin::SideEffect => Support { samples: 4, per_mille_of_flood: 5 },
        Origin::Amplified | Origin::ReflectorPort | Origin::Abnormal => {
            Support { samples: 8, per_mille_of_flood: 20 }
        }
        Origin::Frequent => Support { samples: 20, per_mille_of_flood: 50 },
    };
    let flood_samples = samples.excess.unwrap_or(samples.total);
    support.samples.max(flood_samples * support.per_mille_of_flood / 1000)
}

struct Queue<'s, 'a> {
    samples: &'s Samples<'a>,
    /// Ordered by score, then by arrival.
    waiting: BTreeMap<(Reverse<usize>, usize), Candidate<'a>>,
    seen: BTreeSet<Conditions>,
}

impl<'a> Queue<'_, 'a> {
    fn push(&mut self, candidate: Candidate<'a>) {
        if candidate.members.len() < min_support(candidate.seed.origin, self.samples) {
            return;
        }
        let is_new = self.seen.insert(candidate.conditions.clone());
        if is_new {
            self.waiting.insert((Reverse(score(&candidate)), self.seen.len()), candidate);
        }
    }

    /// Adds the narrower forms of a refused candidate. `closed` is its closure.
    fn push_splits(&mut self, candidate: &Candidate<'a>, closed: &Candidate) {
        let baseline = self.samples.baseline;
        let min_support = min_support(candidate.seed.origin, self.samples);
        for narrower in refine::by_content(candidate, baseline, min_support) {
            self.push(narrower);
        }
        for condition in refine::splits(candidate, closed, baseline, min_support) {
            let narrower = candidate.narrowed(condition);
            // A condition that removes no sample helps only if the closure cannot find it.
            if narrower.members.len() < candidate.members.len() || !is_implied(&narrower, closed) {
                self.push(narrower);
            }
        }
    }
}

/// Returns the number of matching samples, weighted by 100 percent less the candidate's penalties.
fn score(candidate: &Candidate) -> usize {
    let mut percent = 100 - candidate.conditions.payload_entries().count() * ENTRY_PENALTY_PERCENT;
    if candidate.seed.origin == Origin::ReflectorPort {
        percent -= REFLECTOR_PORT_PENALTY_PERCENT;
    }
    candidate.members.len() * percent
}
