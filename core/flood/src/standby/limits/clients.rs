//! Decides which sources of one service keep their rate in an overload.
//!
//! A **regular** was served before the overload, and keeps its earlier rate. A **newcomer** has begun to send while few others did, so it
//! is probably no bot. It keeps its rate while there is room. A source has one such chance, and is then **refused**.
//! A regular that exceeds its earlier rate, as a listener who begins to talk, also becomes a newcomer, whoever else arrives.

use std::collections::{BTreeMap, HashMap, HashSet, VecDeque};

use ipnet::IpNet;
use sluice_abi::limiter::ALLOWED_TENTHS;

use crate::standby::waiting::SECOND;
use crate::tuning::TUNING;

const MAX_REGULARS: usize = 4_096;
/// The size of each table of other sources.
const MAX_STRANGERS: usize = 8_192;
/// A sample counts towards its source's earlier rate after this time without an overload. An overload shows sooner.
const QUARANTINE_MS: i64 = 3_000;
/// The time constants of a regular's mean and of its peak, in seconds.
const MEAN_SECONDS: f64 = 60.0;
const PEAK_SECONDS: f64 = 300.0;
/// A regular is forgotten after one of these silences. The shorter one keeps room in a crowded table.
const SILENCE_MS: i64 = 60_000;
const CROWDED_SILENCE_MS: i64 = 5_000;
/// TCP can wait two minutes before it repeats a dropped request. A refused source must not return as a newcomer.
const REFUSED_SILENCE_MS: i64 = 300_000;
/// An allowance is this multiple of the source's busiest second, which covers jitter and the noise of sampling.
const PEAK_HEADROOM: f64 = 1.5;
/// A source below this many packets per second needs no allowance, because it is lighter than any flood.
const MIN_ALLOWANCE: f64 = 0.5;
/// Arrivals are counted over this time. A newcomer is on probation for as long.
const PROBATION_MS: i64 = 2_000;
/// This many arrivals in that time are usual even at a quiet service.
const FEW_ARRIVALS: f64 = 3.0;
/// A source must send this many packets per second to become a newcomer. A slower one gets what it needs as a light source.
const MIN_NEWCOMER_RATE: f64 = 5.0;
/// A newcomer is first expected to need at most this share of the room, because a page begins with a burst.
const MAX_EXPECTED_SHARE: f64 = 0.25;
/// A newcomer has left after this silence, plus the time in which sampling may have missed it.
const NEWCOMER_SILENCE_MS: i64 = 1_500;
/// Newcomers get at most this share of the rate that the regulars leave. The rest goes to whoever has had least.
const NEWCOMER_SHARE: f64 = 0.5;

#[derive(Default)]
pub struct Clients {
    quarantine: VecDeque<Sighting>,
    regulars: HashMap<IpNet, Regular>,
    newcomers: HashMap<IpNet, Newcomer>,
    candidates: HashMap<IpNet, Candidate>,
    /// When each was last seen.
    refused: HashMap<IpNet, i64>,
    /// The times at which candidates have lately shown their rate.
    arrivals: VecDeque<i64>,
    /// The sources per second that become regulars.
    usual_arrivals: Mean,
    /// The packets per second that the service can take.
    limit: f64,
    is_calm: bool,
    /// The packets per second of the regulars that are present.
    regulars_rate: f64,
    /// The packets that have left the quarantine in this second, and the most in any second.
    learned_in_second: u32,
    highest_rate: u32,
    has_changed: bool,
}

#[derive(Clone, Copy)]
pub struct Sighting {
    pub source: IpNet,
    pub packets: u32,
    pub at: i64,
}

#[derive(Default)]
struct Regular {
    seen_at: i64,
    mean: Mean,
    /// The most packets in one second.
    peak: f64,
    second_began: i64,
    packets_in_second: f64,
}

/// A source that shows its rate if it has enough samples by the deadline.
struct Candidate {
    began: i64,
    deadline: i64,
    samples: usize,
}

struct Newcomer {
    arrived: i64,
    /// It has left if it has no further sample by this time.
    leaves_at: i64,
    /// In packets per second. Each second halves the weight of the earlier ones.
    rate: f64,
    packets_in_second: f64,
    /// The allowance that it has as a regular.
    own_allowance: Option<f64>,
}

/// A rate over the last [`MEAN_SECONDS`], or over its whole life if that is shorter.
#[derive(Default)]
struct Mean {
    count: f64,
    seconds: f64,
}

impl Mean {
    fn end_second(&mut self) {
        let kept = 1.0 - 1.0 / MEAN_SECONDS;
        self.count *= kept;
        self.seconds = self.seconds * kept + 1.0;
    }

    fn per_second(&self) -> f64 {
        self.count / self.seconds.max(1.0)
    }
}

impl Regular {
    fn add(&mut self, sighting: Sighting) {
        if sighting.at - self.second_began >= SECOND {
            self.second_began = sighting.at;
            self.packets_in_second = 0.0;
        }
        self.packets_in_second += f64::from(sighting.packets);
        self.peak = self.peak.max(self.packets_in_second);
        self.mean.count += f64::from(sighting.packets);
        self.seen_at = self.seen_at.max(sighting.at);
    }

    /// The mean bounds the allowance, because bots could each earn a high peak with one cheap burst.
    fn allowance(&self) -> f64 {
        (PEAK_HEADROOM * self.peak).min(TUNING.baseline_factor * self.mean.per_second())
    }
}

impl Newcomer {
    /// Returns the packets per second that it takes of the newcomers' room.
    fn demand(&self) -> f64 {
        (self.rate - self.own_allowance.unwrap_or_default()).max(0.0)
    }

    fn is_on_probation(&self, now: i64) -> bool {
        self.own_allowance.is_none() && now - self.arrived < PROBATION_MS
    }
}

impl Sighting {
    fn leaves_at(self) -> i64 {
        self.at + NEWCOMER_SILENCE_MS + ms_for_enough_samples(self.packets.saturating_sub(1))
    }
}

impl Clients {
    /// Takes a sample of a service that can take `limit` packets per second.
    pub fn add(&mut self, sighting: Sighting, limit: f64) {
        self.quarantine.push_back(sighting);
        self.limit = limit;
        let Sighting { source, packets, at } = sighting;
        let own_allowance = self.regulars.get_mut(&source).map(|regular| {
            regular.seen_at = at;
            regular.allowance()
        });
        if let Some(newcomer) = self.newcomers.get_mut(&source) {
            newcomer.packets_in_second += f64::from(packets);
            newcomer.leaves_at = sighting.leaves_at();
        } else if let Some(own_allowance) = own_allowance {
            if !self.is_calm
                && !self.refused.contains_key(&source)
                && let Some(rate) = self.measure(sighting).filter(|rate| *rate > own_allowance)
            {
                self.admit(sighting, rate);
            }
        } else if let Some(seen_at) = self.refused.get_mut(&source) {
            *seen_at = at;
        } else if let Some(rate) = self.measure(sighting) {
            self.receive_arrival(sighting, rate);
        }
    }

    /// Ends an interval. Only a service that `is_calm` learns its regulars.
    pub fn advance(&mut self, is_calm: bool, starts_second: bool, now: i64) {
        self.is_calm = is_calm;
        if !is_calm {
            self.quarantine.clear();
        }
        while let Some(sighting) = self.quarantine.pop_front_if(|sighting| now - sighting.at >= QUARANTINE_MS)
        {
            self.learn(sighting);
        }
        if starts_second {
            self.highest_rate = self.highest_rate.max(std::mem::take(&mut self.learned_in_second));
            if is_calm {
                self.age_regulars(now);
            }
            self.review(now);
        }
    }

    /// Returns the packets of the busiest calm second.
    pub fn highest_rate(&self) -> u32 {
        self.highest_rate
    }

    /// Returns true if the allowances have changed since the last call.
    pub fn take_change(&mut self) -> bool {
        std::mem::take(&mut self.has_changed)
    }

    /// Returns the packets per second that each source keeps, in the order of the sources.
    pub fn allowances(&self) -> Vec<(IpNet, f64)> {
        let regulars = self.regulars.iter().map(|(source, regular)| (*source, regular.allowance()));
        let mut allowances = BTreeMap::from_iter(regulars);
        for source in self.newcomers.keys() {
            let allowance = allowances.entry(*source).or_default();
            *allowance = allowance.max(self.room());
        }
        allowances.into_iter().filter(|(_, rate)| *rate >= MIN_ALLOWANCE).collect()
    }

    /// Counts a sample of a candidate. Returns its packets per second once it has enough samples.
    fn measure(&mut self, Sighting { source, packets, at }: Sighting) -> Option<f64> {
        if self.candidates.len() >= MAX_STRANGERS && !self.candidates.contains_key(&source) {
            return None;
        }
        let first = Candidate { began: at, deadline: at + ms_for_enough_samples(packets), samples: 0 };
        let candidate = self.candidates.entry(source).or_insert(first);
        candidate.samples += 1;
        if candidate.samples < TUNING.min_samples || at > candidate.deadline {
            return None;
        }
        let Candidate { began, samples, .. } = self.candidates.remove(&source)?;
        Some(1e3 * (samples - 1) as f64 * f64::from(packets) / (at - began).max(1) as f64)
    }

    fn receive_arrival(&mut self, sighting: Sighting, rate: f64) {
        let Sighting { source, at, .. } = sighting;
        while self.arrivals.pop_front_if(|arrived| at - *arrived >= PROBATION_MS).is_some() {}
        self.arrivals.push_back(at);
        let usual = self.usual_arrivals.per_second() * PROBATION_MS as f64 / 1e3;
        if self.arrivals.len() as f64 > FEW_ARRIVALS + TUNING.baseline_factor * usual {
            self.demote(|_, newcomer| newcomer.is_on_probation(at), at);
        } else {
            self.admit(sighting, rate);
        }
        if !self.newcomers.contains_key(&source) {
            self.refuse(source, at);
        }
    }

    /// Makes the source a newcomer if there is room for it.
    fn admit(&mut self, sighting: Sighting, measured_rate: f64) {
        let newcomer = Newcomer {
            arrived: sighting.at,
            leaves_at: sighting.leaves_at(),
            rate: measured_rate.min(MAX_EXPECTED_SHARE * self.room()),
            packets_in_second: 0.0,
            own_allowance: self.regulars.get(&sighting.source).map(Regular::allowance),
        };
        let taken: f64 = self.newcomers.values().map(Newcomer::demand).sum();
        if taken + newcomer.demand() < self.room() && self.newcomers.len() < MAX_REGULARS {
            self.newcomers.insert(sighting.source, newcomer);
            self.has_changed = true;
        }
    }

    /// Returns the packets per second that all newcomers may take together.
    fn room(&self) -> f64 {
        NEWCOMER_SHARE * (self.limit * ALLOWED_TENTHS as f64 / 10.0 - self.regulars_rate).max(0.0)
    }

    fn demote(&mut self, is_suspect: impl Fn(&IpNet, &Newcomer) -> bool, now: i64) {
        let demoted =
            Vec::from_iter(self.newcomers.extract_if(|source, newcomer| is_suspect(source, newcomer)));
        for (source, _) in demoted {
            self.refuse(source, now);
            self.has_changed = true;
        }
    }

    /// A source that finds no room keeps counting as an arrival.
    fn refuse(&mut self, source: IpNet, now: i64) {
        if self.refused.len() < MAX_STRANGERS {
            self.refused.insert(source, now);
        }
    }

    fn learn(&mut self, sighting: Sighting) {
        self.learned_in_second = self.learned_in_second.saturating_add(sighting.packets);
        if !self.regulars.contains_key(&sighting.source) {
            self.usual_arrivals.count += 1.0;
            self.refused.remove(&sighting.source);
            self.newcomers.remove(&sighting.source);
            if self.regulars.len() >= MAX_REGULARS {
                return;
            }
        }
        let new = || Regular { second_began: sighting.at, ..Regular::default() };
        self.regulars.entry(sighting.source).or_insert_with(new).add(sighting);
    }

    fn age_regulars(&mut self, now: i64) {
        let max_silence_ms =
            if self.regulars.len() > MAX_REGULARS / 2 { CROWDED_SILENCE_MS } else { SILENCE_MS };
        self.regulars.retain(|_, regular| now - regular.seen_at < max_silence_ms);
        for regular in self.regulars.values_mut() {
            regular.mean.end_second();
            regular.peak *= 1.0 - 1.0 / PEAK_SECONDS;
        }
        self.usual_arrivals.end_second();
        self.has_changed = true;
    }

    /// Ends a second.
    fn review(&mut self, now: i64) {
        let present = self.regulars.values().filter(|regular| now - regular.seen_at < PROBATION_MS);
        self.regulars_rate = present.map(|regular| regular.mean.per_second()).sum();

        self.refused.retain(|_, seen_at| now - *seen_at < REFUSED_SILENCE_MS);
        // A slow bot would otherwise arrive with each later burst, and keep up a crowd.
        for (source, _) in Vec::from_iter(self.candidates.extract_if(|_, candidate| candidate.deadline < now))
        {
            if !self.regulars.contains_key(&source) {
                self.refuse(source, now);
            }
        }

        let count_before = self.newcomers.len();
        self.newcomers.retain(|_, newcomer| now <= newcomer.leaves_at);
        self.has_changed |= self.newcomers.len() != count_before;
        for newcomer in self.newcomers.values_mut() {
            newcomer.rate = newcomer.rate.midpoint(std::mem::take(&mut newcomer.packets_in_second));
        }
        let without_room = self.newcomers_without_room();
        self.demote(|source, _| without_room.contains(source), now);
    }

    /// The room goes to the newcomers in the order of their arrival.
    fn newcomers_without_room(&self) -> HashSet<IpNet> {
        let mut in_order = Vec::from_iter(&self.newcomers);
        in_order.sort_by_key(|(source, newcomer)| (newcomer.arrived, **source));
        let mut free = self.room();
        let mut without_room = HashSet::new();
        for (source, newcomer) in in_order {
            if newcomer.demand() <= free {
                free -= newcomer.demand();
            } else {
                without_room.insert(*source);
            }
        }
        without_room
    }
}

/// Returns the time in which the slowest newcomer gets enough samples, if each stands for this many packets.
fn ms_for_enough_samples(packets: u32) -> i64 {
    (1e3 * TUNING.min_samples as f64 * f64::from(packets) / MIN_NEWCOMER_RATE) as i64
}

#[cfg(test)]
mod tests {
    use std::net::{IpAddr, Ipv4Addr};
    use std::ops::Range;

    use super::*;

    const TICK_MS: i64 = 20;

    fn source(number: u32) -> IpNet {
        IpAddr::from(Ipv4Addr::from(number)).into()
    }

    /// Each group of sources sends a packet per interval.
    fn run(clients: &mut Clients, seconds: Range<i64>, is_calm: bool, groups: &[(Range<u32>, i64)]) {
        for at in (seconds.start * SECOND..seconds.end * SECOND).step_by(TICK_MS as usize) {
            let due = groups.iter().filter(|(_, interval_ms)| at % interval_ms == 0);
            for number in due.flat_map(|(numbers, _)| numbers.clone()) {
                clients.add(Sighting { source: source(number), packets: 1, at }, 1_000.0);
            }
            clients.advance(is_calm, at % SECOND == 0, at);
        }
    }

    fn count_at_full_rate(clients: &Clients, numbers: Range<u32>) -> usize {
        let allowances = BTreeMap::from_iter(clients.allowances());
        numbers.filter(|number| allowances.get(&source(*number)).is_some_and(|rate| *rate >= 50.0)).count()
    }

    #[test]
    fn listeners_who_begin_to_talk_keep_their_rate_while_there_is_room() {
        for (listeners, allowed) in [(6, 6), (100, 8)] {
            let mut clients = Clients::default();
            let talkers = 0..2;
            let listeners = 10..10 + listeners;
            let bots = 1_000..1_300;
            run(&mut clients, 0..20, true, &[(talkers.clone(), TICK_MS), (listeners.clone(), 5_000)]);
            run(
                &mut clients,
                20..25,
                false,
                &[talkers.clone(), listeners.clone(), bots.clone()].map(|all| (all, TICK_MS)),
            );
            assert_eq!(
                [talkers, listeners, bots].map(|all| count_at_full_rate(&clients, all)),
                [2, allowed, 0]
            );
        }
    }
}
