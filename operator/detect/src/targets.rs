//! The current and the usual rate of each host and prefix, by protocol class.

use std::collections::HashMap;

use ipnet::IpNet;

use crate::rate::{Interval, Meter, Rate};

/// Hosts and prefixes that are tracked. When the table is full, the quietest quarter is evicted.
const CAPACITY: usize = 32_768;
/// Time constant of the usual rate.
const USUAL_SECONDS: f64 = 300.0;
/// An anomaly that lasts this long without a pattern is learned as ordinary traffic.
const NEW_NORMAL_MS: i64 = 300_000;
/// A target below this many packets per second is forgotten.
const IDLE: f64 = 0.001;

/// TCP, UDP, other protocols, and all of them. A UDP flood must not hide behind a busy TCP service.
const CLASSES: usize = 4;
const ALL: usize = 3;

fn class(protocol: u8) -> usize {
    match protocol {
        6 => 0,
        17 => 1,
        _ => 2,
    }
}

#[derive(Default)]
pub(crate) struct Targets(HashMap<IpNet, Target>);

#[derive(Clone, Debug, Default)]
pub(crate) struct Target {
    meters: [Meter; CLASSES],
    usual: [Rate; CLASSES],
    /// The classes above their limit at the last tick.
    anomalous: [bool; CLASSES],
    /// When the current anomaly began.
    pub since: Option<i64>,
    /// The last tick of an anomaly that must not be learned.
    pub tainted_at: Option<i64>,
    /// The target is not analysed again before this time.
    pub not_before: i64,
}

/// What a tick compares a target with.
#[derive(Clone, Copy)]
pub(crate) struct Limits {
    pub floor: Rate,
    pub factor: f64,
    /// Seconds since the first sample.
    pub age: f64,
    pub may_learn: bool,
}

impl Targets {
    /// A new target is ignored while the table is full. The next tick makes room.
    pub fn add(&mut self, net: IpNet, protocol: u8, packets: u32, length: u32) {
        let target =
            if self.0.len() < CAPACITY { Some(self.0.entry(net).or_default()) } else { self.0.get_mut(&net) };
        if let Some(target) = target {
            target.meters[class(protocol)].add(packets, length);
            target.meters[ALL].add(packets, length);
        }
    }

    pub fn get(&self, net: &IpNet) -> Option<&Target> {
        self.0.get(net)
    }

    pub fn get_mut(&mut self, net: &IpNet) -> Option<&mut Target> {
        self.0.get_mut(net)
    }

    pub fn anomalies(&self) -> impl Iterator<Item = (&IpNet, &Target)> {
        self.0.iter().filter(|(_, target)| target.since.is_some())
    }

    /// Updates every rate and finds the anomalies.
    pub fn tick(&mut self, now: i64, interval: Interval, limits: impl Fn(&IpNet) -> Limits) {
        let was_full = self.0.len() >= CAPACITY;
        self.0.retain(|net, target| {
            target.tick(now, interval, limits(net));
            target.weight() >= IDLE
        });
        if was_full && !self.0.is_empty() {
            let mut weights: Vec<f64> = self.0.values().map(Target::weight).collect();
            let mut excess = self.0.len() / 4;
            let (_, &mut cutoff, _) = weights.select_nth_unstable_by(excess, f64::total_cmp);
            self.0.retain(|_, target| {
                let is_evicted = excess > 0 && target.weight() <= cutoff;
                excess -= usize::from(is_evicted);
                !is_evicted
            });
        }
    }

    /// Takes the current rates as the usual ones.
    pub fn accept_as_usual(&mut self) {
        for target in self.0.values_mut() {
            (target.usual, target.since, target.tainted_at) =
                (target.meters.map(|meter| meter.rate), None, None);
        }
    }

    /// Restarts the measurement of the targets that overlap `net`, because a part of their traffic now counts elsewhere.
    pub fn restart(&mut self, net: &IpNet) {
        for (_, target) in self.0.iter_mut().filter(|(other, _)| other.contains(net) || net.contains(*other))
        {
            for (meter, usual) in target.meters.iter_mut().zip(target.usual) {
                *meter = Meter::default();
                meter.rate = usual;
            }
            target.since = None;
        }
    }
}

impl Target {
    pub fn rate(&self) -> Rate {
        self.meters[ALL].rate
    }

    pub fn usual(&self) -> Rate {
        self.usual[ALL]
    }

    /// Whether packets of this protocol are part of the anomaly.
    pub fn is_affected(&self, protocol: u8) -> bool {
        self.anomalous[ALL] || self.anomalous[class(protocol)]
    }

    /// Returns the share of the affected packets that is above the usual rate.
    pub fn excess_share(&self) -> f64 {
        let classes = (0..ALL).filter(|class| self.anomalous[ALL] || self.anomalous[*class]);
        let (now, usual) = classes.fold((0.0, 0.0), |(now, usual), class| {
            (now + self.meters[class].rate.packets_per_second, usual + self.usual[class].packets_per_second)
        });
        if now > usual { 1.0 - usual / now } else { 0.0 }
    }

    fn weight(&self) -> f64 {
        self.rate().packets_per_second + self.usual().packets_per_second
    }

    fn tick(&mut self, now: i64, interval: Interval, limits: Limits) {
        for class in 0..CLASSES {
            self.meters[class].tick(interval);
            let limit = limits.floor.max(self.usual[class].scaled(limits.factor));
            self.anomalous[class] = self.meters[class].rate.exceeds(limit);
        }
        self.since = self.anomalous.contains(&true).then(|| self.since.unwrap_or(now));
        if self.since.is_some_and(|since| now - since < NEW_NORMAL_MS) {
            self.tainted_at = Some(now);
        } else if limits.may_learn {
            let weight = (interval.seconds / limits.age.min(USUAL_SECONDS)).min(1.0);
            self.usual
                .iter_mut()
                .zip(&self.meters)
                .for_each(|(usual, meter)| usual.approach(meter.rate, weight));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::{IpAddr, Ipv6Addr};

    use super::*;

    #[test]
    fn a_spray_of_destinations_neither_grows_the_table_nor_evicts_a_busy_target() {
        let host = |number: u128| IpNet::from(IpAddr::from(Ipv6Addr::from(number)));
        let limits = Limits { floor: Rate::default(), factor: 4.0, age: 1.0, may_learn: true };
        let mut targets = Targets::default();
        for tick in 0..4 {
            targets.add(host(0), 17, 1_000, 60);
            (1..50_000).for_each(|number| targets.add(host(tick << 32 | number), 17, 1, 60));
            assert_eq!(targets.0.len(), CAPACITY);
            targets.tick(tick as i64 * 100, Interval::of(100), |_| limits);
            assert!(targets.0.len() <= CAPACITY * 3 / 4 && targets.get(&host(0)).is_some());
        }
    }
}
