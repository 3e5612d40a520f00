//! Best-first search for the safe candidate that matches the most samples.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use crate::mine::candidate::{Candidate, Origin, Seed};
use crate::mine::condition::{Condition, Conditions};
use crate::mine::safety::{self, Refusal, Samples};
use crate::mine::{closure, refine};

/// The most candidates that one search examines. This bounds the time that mining takes.
const MAX_CANDIDATES: usize = 120;

/// The `payload` entries that accepted patterns use, and their limit.
pub(crate) struct EntryBudget {
    pub used: BTreeSet<Condition>,
    pub limit: usize,
}

impl EntryBudget {
    fn fits(&self, conditions: &Conditions) -> bool {
        self.used.len() + conditions.payload_entries().filter(|entry| !self.used.contains(entry)).count()
            <= self.limit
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
        if reason.is_none() || (reason == Some(Refusal::InBaseline) && is_large) {
            reason = Some(refusal);
        }
        if matches!(refusal, Refusal::ThinBaseline | Refusal::NoReactions | Refusal::PayloadEntries) {
            continue;
        }
        let min_support = min_support(candidate.seed.origin, samples);
        for narrower in refine::by_content(&candidate, samples.baseline, min_support) {
            queue.push(narrower);
        }
        for condition in refine::splits(&candidate, &closed, samples.baseline, min_support) {
            let narrower = candidate.narrowed(condition);
            // A condition that removes no sample helps only if the closure cannot find it.
            if narrower.members.len() < candidate.members.len() || !is_implied(&narrower, &closed) {
                queue.push(narrower);
            }
        }
    }
    Err(reason)
}

fn is_implied(narrower: &Candidate, closed: &Candidate) -> bool {
    narrower.conditions.iter().all(|condition| {
        closed.conditions.get(condition.field) == Some(condition) || condition.ranges == [(0, 0)]
    })
}

/// The fewest samples for a pattern. Less suspicious packets need more, so that ordinary traffic does not qualify by chance.
fn min_support(origin: Origin, samples: &Samples) -> usize {
    let (count, per_mille) = match origin {
        Origin::SideEffect => (4, 5),
        Origin::Amplified | Origin::ReflectorPort | Origin::Abnormal => (8, 20),
        Origin::Frequent => (20, 50),
    };
    count.max(samples.excess.unwrap_or(samples.total) * per_mille / 1000)
}

struct Queue<'s, 'a> {
    samples: &'s Samples<'a>,
    /// Ordered by score, then by arrival.
    waiting: BTreeMap<(Reverse<usize>, usize), Candidate<'a>>,
    seen: BTreeSet<Conditions>,
}

impl<'a> Queue<'_, 'a> {
    fn push(&mut self, candidate: Candidate<'a>) {
        let origin = candidate.seed.origin;
        if candidate.members.len() < min_support(origin, self.samples)
            || !self.seen.insert(candidate.conditions.clone())
        {
            return;
        }
        // A `payload` entry or a reflector's port without a guard must be worth a few percent of coverage.
        let entries = candidate.conditions.payload_entries().count();
        let percent = 100 - entries - if origin == Origin::ReflectorPort { 2 } else { 0 };
        self.waiting.insert((Reverse(candidate.members.len() * percent), self.seen.len()), candidate);
    }
}
