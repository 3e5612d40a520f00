//! The current and the usual rate of each host and prefix, by class of traffic.

use std::collections::HashMap;

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

use crate::detect::rate::{Interval, Meter, Rate};
use crate::detect::sample::Sample;
use crate::detect::senders::WARM_UP_MS;
use crate::mine::Packet;

/// Time constant of the usual rate.
const USUAL_SECONDS: f64 = 300.0;
/// A usual rate that raises the threshold takes at least this long to double. A flood cannot ramp up below a rising limit.
const DOUBLING_SECONDS: f64 = 600.0;
/// A class grows fast while its mean over this time exceeds its usual rate by this factor, and this share of the threshold.
const GROWTH_SECONDS: f64 = 5.0;
const GROWTH_FACTOR: f64 = 1.5;
const GROWTH_FLOOR: f64 = 0.005;
/// An anomaly that lasts this long without a pattern is learned as ordinary traffic, unless the node's reactions rule that out.
const NEW_NORMAL_MS: i64 = 300_000;
/// The rest of an anomaly crosses its limit again within this time.
const RESUMES_MS: i64 = 600;
/// A target below this many packets per second is forgotten.
const IDLE: f64 = 0.001;
/// Targets whose usual rates are kept for the next leader.
const MAX_KEPT: usize = 256;

/// Packets that the node may not want count in their [`Class`] and in `ALL`. Wanted packets have a class of their own, which is never
/// an anomaly.
const CLASSES: usize = 6;
const ALL: usize = 4;
const WANTED: usize = 5;

/// Traffic that is measured apart, so that a flood cannot hide behind a busy service of another class.
#[derive(Clone, Copy)]
pub(crate) enum Class {
    Syn,
    OtherTcp,
    Udp,
    Other,
}

impl Class {
    pub fn of(packet: &Packet) -> Class {
        match packet.protocol() {
            6 if packet.is_syn() => Class::Syn,
            6 => Class::OtherTcp,
            17 => Class::Udp,
            _ => Class::Other,
        }
    }
}

pub(crate) struct Targets {
    by_net: HashMap<IpNet, Target>,
    capacity: usize,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Target {
    meters: [Meter; CLASSES],
    usual: [Rate; CLASSES],
    /// The classes above their limit at the last tick.
    anomalous: [bool; CLASSES],
    /// When the current anomaly began.
    pub since: Option<i64>,
    /// When the last anomaly began, and when a mitigation took a part of it away.
    interrupted: Option<(i64, i64)>,
    /// The anomaly cannot be ordinary traffic, however long it lasts.
    pub is_hostile: bool,
    /// Each class's mean over [`GROWTH_SECONDS`], and the last tick at which it was growing fast.
    means: [Rate; ALL],
    grew_at: [Option<i64>; ALL],
    /// The last tick of an anomaly that must not be learned.
    pub tainted_at: Option<i64>,
    /// The target is not analysed again before this time.
    pub not_before: i64,
    /// The rates of the senders that are warming up. They become usual at `settles_at`.
    early: [Rate; CLASSES],
    settles_at: Option<i64>,
    /// An earlier leader has measured the usual rates.
    is_inherited: bool,
}

/// The usual rates of one target, as a leader keeps them for the next. Its JSON is a stored format.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct UsualRates {
    target: IpNet,
    rates: [Rate; CLASSES],
}

impl UsualRates {
    /// Whether the targets are the same, and no total differs by more than half.
    pub fn resemble(ones: &[UsualRates], others: &[UsualRates]) -> bool {
        let is_near = |a: Rate, b: Rate| !a.exceeds(b.scaled(1.5)) && !b.exceeds(a.scaled(1.5));
        let is_alike = |(one, other): (&UsualRates, &UsualRates)| {
            one.target == other.target && is_near(one.rates[ALL], other.rates[ALL])
        };
        ones.len() == others.len() && ones.iter().zip(others).all(is_alike)
    }
}

/// What a tick compares a target with.
#[derive(Clone, Copy)]
pub(crate) struct Limits {
    pub floor: Rate,
    pub factor: f64,
    /// Seconds since the first batch of samples.
    pub age: f64,
    pub may_learn: bool,
}

impl Targets {
    pub fn new(capacity: usize) -> Targets {
        Targets { by_net: HashMap::new(), capacity }
    }

    /// `warm_at` is the end of the sender's warm-up, unless that has passed. A new target is ignored while the table is full. The
    /// next tick makes room.
    pub fn add(&mut self, net: IpNet, class: Class, sample: &Sample, warm_at: Option<i64>) {
        let target = if self.by_net.len() < self.capacity {
            Some(self.by_net.entry(net).or_default())
        } else {
            self.by_net.get_mut(&net)
        };
        let Some(target) = target else { return };
        let (packets, unwanted) = (sample.packets(), [class as usize, ALL]);
        for &class in if sample.reaction.is_welcome() { &[WANTED][..] } else { &unwanted } {
            target.meters[class].add(packets, sample.length);
            if warm_at.is_some() {
                target.early[class] =
                    target.early[class].plus(Rate::of(packets * 1e3 / WARM_UP_MS as f64, sample.length));
            }
        }
        target.settles_at = target.settles_at.into_iter().chain(warm_at).min();
    }

    /// Returns the usual rates that exceed `least`, in the order of their targets.
    pub fn usual_rates(&self, least: Rate) -> Vec<UsualRates> {
        let busy = self.by_net.iter().filter(|(_, target)| target.usual[ALL].exceeds(least));
        let mut kept: Vec<_> =
            busy.map(|(net, target)| UsualRates { target: *net, rates: target.usual }).collect();
        kept.sort_by(|a, b| b.rates[ALL].packets_per_second.total_cmp(&a.rates[ALL].packets_per_second));
        kept.truncate(MAX_KEPT);
        kept.sort_by_key(|usual| usual.target);
        kept
    }

    pub fn inherit(&mut self, kept: &[UsualRates]) {
        let target = |usual: &UsualRates| {
            (usual.target, Target { usual: usual.rates, is_inherited: true, ..Target::default() })
        };
        self.by_net.extend(kept.iter().map(target));
    }

    pub fn get(&self, net: &IpNet) -> Option<&Target> {
        self.by_net.get(net)
    }

    pub fn get_mut(&mut self, net: &IpNet) -> Option<&mut Target> {
        self.by_net.get_mut(net)
    }

    pub fn anomalies(&self) -> impl Iterator<Item = (&IpNet, &Target)> {
        self.by_net.iter().filter(|(_, target)| target.since.is_some())
    }

    /// Updates every rate and finds the anomalies.
    pub fn tick(&mut self, now: i64, interval: Interval, limits: impl Fn(&IpNet) -> Limits) {
        let was_full = self.by_net.len() >= self.capacity;
        self.by_net.retain(|net, target| {
            target.tick(now, interval, limits(net));
            target.weight() >= IDLE
        });
        if was_full && !self.by_net.is_empty() {
            let mut weights: Vec<f64> = self.by_net.values().map(Target::weight).collect();
            let mut excess = self.by_net.len() / 4;
            let (_, &mut cutoff, _) = weights.select_nth_unstable_by(excess, f64::total_cmp);
            self.by_net.retain(|_, target| {
                let is_evicted = excess > 0 && target.weight() <= cutoff;
                excess -= usize::from(is_evicted);
                !is_evicted
            });
        }
    }

    /// Restarts the measurement of the targets that overlap `net`, because a part of their traffic now counts elsewhere.
    pub fn restart(&mut self, net: &IpNet, now: i64) {
        for (_, target) in
            self.by_net.iter_mut().filter(|(other, _)| other.contains(net) || net.contains(*other))
        {
            for (meter, usual) in target.meters[..WANTED].iter_mut().zip(target.usual) {
                *meter = Meter::default();
                meter.rate = usual;
            }
            let since = target.since.take().map(|since| target.interrupted_since(since).unwrap_or(since));
            (target.interrupted, target.not_before) = (since.map(|since| (since, now)), 0);
        }
    }
}

impl Target {
    /// Returns the rate of the packets that the node may not want.
    pub fn rate(&self) -> Rate {
        self.meters[ALL].rate
    }

    /// Returns the rate of the classes that are part of the anomaly.
    pub fn affected_rate(&self) -> Rate {
        self.affected().fold(Rate::default(), |sum, class| sum.plus(self.meters[class].rate))
    }

    fn affected(&self) -> impl Iterator<Item = usize> {
        (0..ALL).filter(|class| self.anomalous[ALL] || self.anomalous[*class])
    }

    /// Returns the usual rate of the packets that the node may not want.
    pub fn usual(&self) -> Rate {
        self.usual[ALL]
    }

    pub fn usual_total(&self) -> Rate {
        self.usual[ALL].plus(self.usual[WANTED])
    }

    /// Returns the wanted packets per second above the usual.
    pub fn surge(&self) -> f64 {
        self.meters[WANTED].rate.packets_per_second - self.usual[WANTED].packets_per_second
    }

    /// Whether packets of this class are part of the anomaly.
    pub fn is_affected(&self, class: Class) -> bool {
        self.anomalous[ALL] || self.anomalous[class as usize]
    }

    /// Returns the share of the affected packets that is above the usual rate.
    pub fn excess_share(&self) -> f64 {
        let (now, usual) = self.affected().fold((0.0, 0.0), |(now, usual), class| {
            (now + self.meters[class].rate.packets_per_second, usual + self.usual[class].packets_per_second)
        });
        if now > usual { 1.0 - usual / now } else { 0.0 }
    }

    /// Returns the start of the anomaly that a mitigation has interrupted, if the one that began at `since` is its rest. The other
    /// vectors of a flood then need not wait again.
    pub fn interrupted_since(&self, since: i64) -> Option<i64> {
        self.interrupted.filter(|(_, at)| since - at <= RESUMES_MS).map(|(start, _)| start)
    }

    /// Whether the class has grown fast since this time.
    pub fn has_grown(&self, class: Class, since: i64) -> bool {
        self.grew_at[class as usize] >= Some(since)
    }

    /// The traffic of a sender that warms up is no growth.
    fn watch_growth(&mut self, now: i64, interval: Interval, floor: Rate) {
        for class in 0..ALL {
            let (mean, usual) = (&mut self.means[class], self.usual[class]);
            if self.settles_at.is_none() {
                mean.approach(self.meters[class].rate, (interval.seconds / GROWTH_SECONDS).min(1.0));
            }
            *mean = mean.max(usual);
            if mean.packets_per_second
                > usual.scaled(GROWTH_FACTOR).max(floor.scaled(GROWTH_FLOOR)).packets_per_second
            {
                self.grew_at[class] = Some(now);
            }
        }
    }

    fn weight(&self) -> f64 {
        self.rate().plus(self.meters[WANTED].rate).plus(self.usual_total()).packets_per_second
    }

    /// Adds the traffic of the senders that have warmed up to the usual rates, as far as it is still there.
    fn settle(&mut self) {
        for ((usual, early), meter) in
            self.usual.iter_mut().zip(std::mem::take(&mut self.early)).zip(self.meters)
        {
            *usual = usual.max(usual.plus(early).min(meter.rate));
        }
    }

    fn tick(&mut self, now: i64, interval: Interval, limits: Limits) {
        self.meters.iter_mut().for_each(|meter| meter.tick(interval));
        let is_settling = self.settles_at.take_if(|at| *at <= now).is_some();
        if is_settling {
            self.settle();
        }
        self.watch_growth(now, interval, limits.floor);
        for class in 0..WANTED {
            let limit = limits.floor.max(self.usual[class].scaled(limits.factor));
            self.anomalous[class] = self.meters[class].rate.exceeds(limit);
        }
        let is_anomalous = self.anomalous.contains(&true);
        if is_settling && self.since.is_some() && !is_anomalous {
            self.tainted_at = None;
        }
        self.since = is_anomalous.then(|| self.since.unwrap_or(now));
        if self.since.is_some_and(|since| self.is_hostile || now - since < NEW_NORMAL_MS) {
            self.tainted_at = Some(now);
        } else if limits.may_learn {
            let seconds = if self.is_inherited { USUAL_SECONDS } else { limits.age.min(USUAL_SECONDS) };
            let weight = (interval.seconds / seconds).min(1.0);
            let growth = (interval.seconds / DOUBLING_SECONDS).exp2();
            for (class, (usual, meter)) in self.usual.iter_mut().zip(&self.meters).enumerate() {
                let ceiling = usual.scaled(growth).max(limits.floor.scaled(1.0 / limits.factor));
                usual.approach(meter.rate, weight);
                if class != WANTED && !is_anomalous {
                    *usual = usual.min(ceiling);
                }
            }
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
        const CAPACITY: usize = crate::detect::Capacity::FLEET.targets;
        let mut targets = Targets::new(CAPACITY);
        for tick in 0..4 {
            let mut add = |number, rate| {
                targets.add(host(number), Class::Udp, &Sample { rate, length: 60, ..Sample::default() }, None)
            };
            add(0, 1_000);
            (1..50_000).for_each(|number| add(tick << 32 | number, 1));
            assert_eq!(targets.by_net.len(), CAPACITY);
            targets.tick(tick as i64 * 100, Interval::of(100), |_| limits);
            assert!(targets.by_net.len() <= CAPACITY * 3 / 4 && targets.get(&host(0)).is_some());
        }
    }
}
