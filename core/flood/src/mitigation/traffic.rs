//! Keeps the last seconds of a protection's unwanted traffic, and measures how much of a flood arrives and how much passes.

use std::collections::{HashMap, VecDeque};

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

use crate::detect::{Dropper, PacketGroup, Rate, Tally, Vector};

/// A measurement covers at most this time.
pub(super) const WINDOW_MS: i64 = 3_000;
/// It needs at least this time.
const MIN_WINDOW_SECONDS: f64 = 0.9;
/// Traffic adds to the usual rates after this time, by which a flood has a record.
const LEARNING_DELAY_MS: i64 = 6_000;
/// The time constant of the usual rates.
const USUAL_SECONDS: f64 = 60.0;
/// A lower usual rate is forgotten.
const MIN_USUAL_PER_SECOND: f64 = 0.1;
const MAX_USUAL_RATES: usize = 4_096;

/// The current rates of a flood on all nodes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Throughput {
    pub arriving: Rate,
    pub passing: Rate,
}

#[derive(Debug, Default)]
pub(super) struct RecentTraffic {
    /// The protection's threshold.
    pub threshold: Rate,
    /// The oldest first.
    intervals: VecDeque<Interval>,
    /// The rates that pass without a flood, such as the queries at a name server. They are no part of a flood of the same vector.
    usual: HashMap<(IpNet, Vector), Rate>,
    learned_seconds: f64,
}

#[derive(Debug)]
struct Interval {
    ended: i64,
    tally: Tally,
}

impl RecentTraffic {
    /// `attacked_at` returns the targets that had a flood at a given time.
    pub fn add(&mut self, tally: Tally, now: i64, attacked_at: impl Fn(i64) -> Vec<IpNet>) {
        self.intervals.push_back(Interval { ended: now, tally });
        let is_old = |interval: &mut Interval| !(0..LEARNING_DELAY_MS).contains(&(now - interval.ended));
        while let Some(old) = self.intervals.pop_front_if(is_old) {
            self.learn(old.tally, &attacked_at(old.ended));
        }
    }

    fn learn(&mut self, tally: Tally, attacked: &[IpNet]) {
        if tally.seconds <= 0.0 {
            return;
        }
        let is_attacked = |destination: &IpNet| attacked.iter().any(|target| target.contains(destination));
        self.learned_seconds = (self.learned_seconds + tally.seconds).min(USUAL_SECONDS);
        let weight = (tally.seconds / self.learned_seconds).min(1.0);
        for ((destination, _), rate) in &mut self.usual {
            if !is_attacked(destination) {
                *rate = rate.scaled(1.0 - weight);
            }
        }

        for (group, volume) in tally.volumes {
            let key = (group.destination, group.vector);
            let has_room = self.usual.len() < MAX_USUAL_RATES || self.usual.contains_key(&key);
            if group.dropper.is_none() && has_room && !is_attacked(&group.destination) {
                let rate = self.usual.entry(key).or_default();
                *rate = rate.plus(volume.scaled(weight / tally.seconds));
            }
        }
        self.usual.retain(|_, rate| rate.packets_per_second >= MIN_USUAL_PER_SECOND);
    }

    /// Returns each group of packets since this time, with its share of the mean rate. Returns `None` if the time is too short.
    pub fn rates_since(&self, since: i64) -> Option<impl Iterator<Item = (&PacketGroup, Rate)>> {
        let began = |interval: &Interval| interval.ended - (interval.tally.seconds * 1e3) as i64;
        let intervals = self.intervals.iter().filter(move |interval| began(interval) >= since);
        let seconds: f64 = intervals.clone().map(|interval| interval.tally.seconds).sum();
        let volumes = intervals.flat_map(|interval| &interval.tally.volumes);
        let rates = volumes.map(move |(group, volume)| (group, volume.scaled(1.0 / seconds)));
        (seconds >= MIN_WINDOW_SECONDS).then_some(rates)
    }

    /// Measures the flood with these vectors since this time. Without vectors, all unwanted packets at the target count.
    pub fn measure(&self, target: IpNet, vectors: &[Vector], since: i64) -> Option<Throughput> {
        let has_vector = |vector: Vector| vectors.is_empty() || vectors.iter().any(|own| own.covers(vector));
        let mut dropped = Rate::default();
        let mut passed = Rate::default();
        for (group, rate) in self.rates_since(since)?.filter(|(group, _)| target.contains(&group.destination))
        {
            match group.dropper {
                // The clients of another port are no part of the flood.
                None | Some(Dropper::Capacity) if !has_vector(group.vector) => {}
                None => passed = passed.plus(rate),
                Some(_) => dropped = dropped.plus(rate),
            }
        }

        let usual = self
            .usual
            .iter()
            .filter(|((destination, vector), _)| target.contains(destination) && has_vector(*vector))
            .fold(Rate::default(), |sum, (_, rate)| sum.plus(*rate));
        let passing = passed.plus(usual.scaled(-1.0)).max(Rate::default());
        Some(Throughput { arriving: dropped.plus(passing), passing })
    }
}
