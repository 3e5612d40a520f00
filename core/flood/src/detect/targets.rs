//! The current and the usual rate of each host and prefix, by class of traffic.

use std::collections::HashMap;

use ipnet::IpNet;
use serde::{Deserialize, Serialize};
use sluice_plan::protocol::{TCP, UDP};

use crate::detect::rate::{Interval, Meter, Rate};
use crate::detect::sample::Sample;
use crate::detect::senders::WARM_UP_MS;
use crate::mine::Packet;

/// Time constant of the usual rate.
const USUAL_SECONDS: f64 = 300.0;
/// A usual rate that raises the threshold takes at least this long to double. A flood cannot ramp up below a rising limit.
const DOUBLING_SECONDS: f64 = 600.0;
/// Time constant of the mean that shows whether a class grows fast.
const GROWTH_SECONDS: f64 = 5.0;
/// A class grows fast while that mean exceeds both this multiple of its usual rate and this share of the threshold.
const GROWTH_FACTOR: f64 = 1.5;
const GROWTH_THRESHOLD_SHARE: f64 = 0.005;
/// An anomaly that lasts this long without a pattern is learned as ordinary traffic, unless the node's reactions rule that out.
const NEW_NORMAL_MS: i64 = 300_000;
/// A new anomaly within this time of a mitigation is the rest of the anomaly that the mitigation has interrupted.
const RESUMES_MS: i64 = 600;
/// A target below this many packets per second is forgotten.
const IDLE_PACKETS_PER_SECOND: f64 = 0.001;
/// The number of targets whose usual rates are kept for the next leader.
const MAX_KEPT: usize = 256;
/// Two usual rates resemble each other if neither exceeds the other by this factor.
const RESEMBLANCE_FACTOR: f64 = 1.5;

/// A target has one rate for each [`Class`], followed by those at the two positions below.
const CLASSES: usize = 6;
/// The sum of the classes, which count the packets that the node may not want.
const UNWANTED: usize = 4;
/// The wanted packets, which are never an anomaly.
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
            TCP if packet.is_syn() => Class::Syn,
            TCP => Class::OtherTcp,
            UDP => Class::Udp,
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
    pub anomalous_since: Option<i64>,
    interruption: Option<Interruption>,
    /// The anomaly cannot be ordinary traffic, however long it lasts.
    pub is_hostile: bool,
    /// Each class's mean over [`GROWTH_SECONDS`].
    means: [Rate; UNWANTED],
    /// The last tick at which each class was growing fast.
    grew_at: [Option<i64>; UNWANTED],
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

/// An anomaly of which a mitigation has taken a part away.
#[derive(Clone, Copy, Debug)]
struct Interruption {
    anomaly_start: i64,
    mitigated_at: i64,
}

/// The usual rates of one target, as a leader keeps them for the next. Its JSON is a stored format.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct UsualRates {
    target: IpNet,
    rates: [Rate; CLASSES],
}

impl UsualRates {
    /// Whether the targets are the same, and no total differs by more than half.
    pub fn resemble(left: &[UsualRates], right: &[UsualRates]) -> bool {
        let is_near = |a: Rate, b: Rate| {
            !a.exceeds(b.scaled(RESEMBLANCE_FACTOR)) && !b.exceeds(a.scaled(RESEMBLANCE_FACTOR))
        };
        let is_alike = |(a, b): (&UsualRates, &UsualRates)| {
            a.target == b.target && is_near(a.rates[UNWANTED], b.rates[UNWANTED])
        };
        left.len() == right.len() && left.iter().zip(right).all(is_alike)
    }
}

/// The values with which a tick compares a target.
#[derive(Clone, Copy)]
pub(crate) struct Limits {
    pub floor: Rate,
    /// An anomaly exceeds this multiple of the usual rate.
    pub baseline_factor: f64,
    /// The time since the first batch of samples.
    pub age_seconds: f64,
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
        if sample.reaction.is_welcome() {
            target.add(&[WANTED], sample, warm_at);
        } else {
            target.add(&[class as usize, UNWANTED], sample, warm_at);
        }
    }

    /// Returns the usual rates that exceed `min_rate`, in the order of their targets.
    pub fn usual_rates(&self, min_rate: Rate) -> Vec<UsualRates> {
        let busy = self.by_net.iter().filter(|(_, target)| target.usual[UNWANTED].exceeds(min_rate));
        let mut kept: Vec<_> =
            busy.map(|(net, target)| UsualRates { target: *net, rates: target.usual }).collect();
        kept.sort_by(|a, b| {
            b.rates[UNWANTED].packets_per_second.total_cmp(&a.rates[UNWANTED].packets_per_second)
        });
        kept.truncate(MAX_KEPT);
        kept.sort_by_key(|usual| usual.target);
        kept
    }

    pub fn inherit(&mut self, kept: &[UsualRates]) {
        for usual in kept {
            let target = Target { usual: usual.rates, is_inherited: true, ..Target::default() };
            self.by_net.insert(usual.target, target);
        }
    }

    pub fn get(&self, net: &IpNet) -> Option<&Target> {
        self.by_net.get(net)
    }

    pub fn get_mut(&mut self, net: &IpNet) -> Option<&mut Target> {
        self.by_net.get_mut(net)
    }

    pub fn anomalies(&self) -> impl Iterator<Item = (&IpNet, &Target)> {
        self.by_net.iter().filter(|(_, target)| target.anomalous_since.is_some())
    }

    /// Updates every rate and finds the anomalies.
    pub fn tick(&mut self, now: i64, interval: Interval, limits: impl Fn(&IpNet) -> Limits) {
        let was_full = self.by_net.len() >= self.capacity;
        self.by_net.retain(|net, target| {
            target.tick(now, interval, limits(net));
            target.weight() >= IDLE_PACKETS_PER_SECOND
        });
        if was_full && !self.by_net.is_empty() {
            self.evict_quietest_quarter();
        }
    }

    fn evict_quietest_quarter(&mut self) {
        let mut weights: Vec<f64> = self.by_net.values().map(Target::weight).collect();
        let mut to_evict = self.by_net.len() / 4;
        let (_, &mut cutoff, _) = weights.select_nth_unstable_by(to_evict, f64::total_cmp);
        self.by_net.retain(|_, target| {
            let is_evicted = to_evict > 0 && target.weight() <= cutoff;
            if is_evicted {
                to_evict -= 1;
            }
            !is_evicted
        });
    }

    /// Restarts the measurement of the targets that overlap `net`, because a part of their traffic now counts elsewhere.
    pub fn restart(&mut self, net: &IpNet, now: i64) {
        for (other, target) in &mut self.by_net {
            if other.contains(net) || net.contains(other) {
                target.restart(now);
            }
        }
    }
}

impl Target {
    /// Returns the rate of the packets that the node may not want.
    pub fn rate(&self) -> Rate {
        self.meters[UNWANTED].rate
    }

    /// Returns the rate of the classes that are part of the anomaly.
    pub fn affected_rate(&self) -> Rate {
        self.affected().fold(Rate::default(), |sum, class| sum.plus(self.meters[class].rate))
    }

    fn affected(&self) -> impl Iterator<Item = usize> {
        (0..UNWANTED).filter(|class| self.anomalous[UNWANTED] || self.anomalous[*class])
    }

    /// Returns the usual rate of the packets that the node may not want.
    pub fn usual(&self) -> Rate {
        self.usual[UNWANTED]
    }

    pub fn usual_total(&self) -> Rate {
        self.usual[UNWANTED].plus(self.usual[WANTED])
    }

    /// Returns the wanted packets per second above the usual.
    pub fn surge(&self) -> f64 {
        self.meters[WANTED].rate.packets_per_second - self.usual[WANTED].packets_per_second
    }

    /// Whether packets of this class are part of the anomaly.
    pub fn is_affected(&self, class: Class) -> bool {
        self.anomalous[UNWANTED] || self.anomalous[class as usize]
    }

    /// Returns the share of the affected packets that is above the usual rate.
    pub fn excess_share(&self) -> f64 {
        let mut current = 0.0;
        let mut usual = 0.0;
        for class in self.affected() {
            current += self.meters[class].rate.packets_per_second;
            usual += self.usual[class].packets_per_second;
        }
        if current > usual { 1.0 - usual / current } else { 0.0 }
    }

    /// Returns the start of the current anomaly. If that is the rest of one that a mitigation has interrupted, the earlier start
    /// counts. The other vectors of a flood then need not wait again.
    pub fn anomaly_start(&self) -> Option<i64> {
        let since = self.anomalous_since?;
        match self.interruption {
            Some(interruption) if since - interruption.mitigated_at <= RESUMES_MS => {
                Some(interruption.anomaly_start)
            }
            _ => Some(since),
        }
    }

    /// Whether the class has grown fast since this time.
    pub fn has_grown(&self, class: Class, since: i64) -> bool {
        self.grew_at[class as usize] >= Some(since)
    }

    /// Counts the sample in the rates at these positions.
    fn add(&mut self, classes: &[usize], sample: &Sample, warm_at: Option<i64>) {
        let packets = sample.packets();
        for &class in classes {
            self.meters[class].add(packets, sample.length);
        }

        let Some(warm_at) = warm_at else { return };
        let early_rate = Rate::of(packets * 1e3 / WARM_UP_MS as f64, sample.length);
        for &class in classes {
            self.early[class] = self.early[class].plus(early_rate);
        }
        self.settles_at = Some(self.settles_at.map_or(warm_at, |settles_at| settles_at.min(warm_at)));
    }

    /// Resets the unwanted rates to their usual values, and ends the anomaly. It remembers the anomaly's start, in case that resumes.
    fn restart(&mut self, now: i64) {
        for (meter, usual) in self.meters[..WANTED].iter_mut().zip(self.usual) {
            *meter = Meter::default();
            meter.rate = usual;
        }
        self.interruption =
            self.anomaly_start().map(|anomaly_start| Interruption { anomaly_start, mitigated_at: now });
        self.anomalous_since = None;
        self.not_before = 0;
    }

    /// Notes the classes that grow fast. The traffic of a sender that warms up is no growth.
    fn watch_growth(&mut self, now: i64, interval: Interval, floor: Rate) {
        for class in 0..UNWANTED {
            let usual = self.usual[class];
            let mean = &mut self.means[class];
            if self.settles_at.is_none() {
                mean.approach(self.meters[class].rate, (interval.seconds / GROWTH_SECONDS).min(1.0));
            }
            *mean = mean.max(usual);

            let limit = usual.scaled(GROWTH_FACTOR).max(floor.scaled(GROWTH_THRESHOLD_SHARE));
            if mean.packets_per_second > limit.packets_per_second {
                self.grew_at[class] = Some(now);
            }
        }
    }

    /// Returns the current and the usual packets per second together. The target with the least is evicted first.
    fn weight(&self) -> f64 {
        self.rate().plus(self.meters[WANTED].rate).plus(self.usual_total()).packets_per_second
    }

    /// Adds the traffic of the senders that have warmed up to the usual rates, as far as it is still there.
    fn settle(&mut self) {
        self.settles_at = None;
        let early = std::mem::take(&mut self.early);
        for (class, usual) in self.usual.iter_mut().enumerate() {
            let with_early = usual.plus(early[class]).min(self.meters[class].rate);
            *usual = usual.max(with_early);
        }
    }

    fn tick(&mut self, now: i64, interval: Interval, limits: Limits) {
        for meter in &mut self.meters {
            meter.tick(interval);
        }
        let is_settling = self.settles_at.is_some_and(|settles_at| settles_at <= now);
        if is_settling {
            self.settle();
        }
        self.watch_growth(now, interval, limits.floor);

        for class in 0..WANTED {
            let limit = limits.floor.max(self.usual[class].scaled(limits.baseline_factor));
            self.anomalous[class] = self.meters[class].rate.exceeds(limit);
        }
        if self.anomalous.contains(&true) {
            self.anomalous_since.get_or_insert(now);
        } else {
            // The anomaly was only the usual traffic of a sender that was warming up.
            if is_settling && self.anomalous_since.is_some() {
                self.tainted_at = None;
            }
            self.anomalous_since = None;
        }

        let is_tainted =
            self.anomalous_since.is_some_and(|since| self.is_hostile || now - since < NEW_NORMAL_MS);
        if is_tainted {
            self.tainted_at = Some(now);
        } else if limits.may_learn {
            self.learn_usual_rates(interval, limits);
        }
    }

    fn learn_usual_rates(&mut self, interval: Interval, limits: Limits) {
        let is_anomalous = self.anomalous_since.is_some();
        let memory_seconds =
            if self.is_inherited { USUAL_SECONDS } else { limits.age_seconds.min(USUAL_SECONDS) };
        let weight = (interval.seconds / memory_seconds).min(1.0);
        let max_growth = (interval.seconds / DOUBLING_SECONDS).exp2();
        // A usual rate up to this one does not raise the threshold.
        let harmless_rate = limits.floor.scaled(1.0 / limits.baseline_factor);

        for (class, usual) in self.usual.iter_mut().enumerate() {
            let ceiling = usual.scaled(max_growth).max(harmless_rate);
            usual.approach(self.meters[class].rate, weight);
            if class != WANTED && !is_anomalous {
                *usual = usual.min(ceiling);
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
        let limits =
            Limits { floor: Rate::default(), baseline_factor: 4.0, age_seconds: 1.0, may_learn: true };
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
