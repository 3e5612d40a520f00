//! The detector of one XdpProtection.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use ipnet::IpNet;
use rand::SeedableRng;
use rand::rngs::SmallRng;
use sluice_address_set::AddressSet;
use sluice_mine::{Packet, Pattern};
use sluice_policy::Threshold;
use sluice_sets::Contents;

use crate::baseline::{Baseline, QUARANTINE_MS};
use crate::rate::{Interval, Meter, Rate};
use crate::recent::{Recent, RecentSample};
use crate::suspect::Suspect;
use crate::targets::{Limits, Target, Targets};

/// Lengths of the prefixes that are tracked beside hosts.
const PREFIX_V4: u8 = 24;
const PREFIX_V6: u8 = 48;
/// A prefix with this many attacked hosts is analysed instead of them.
const CARPET_HOSTS: usize = 4;
/// While a target has a mitigation, this share of the threshold is enough for another. A flood's lesser vectors are found so.
const FLOOR_UNDER_ATTACK: f64 = 0.25;
/// An anomaly is analysed once it has this many samples. After a second, the smaller number is enough.
const ENOUGH_SAMPLES: usize = 300;
const MIN_SAMPLES: usize = 50;
/// With this many, an anomaly is reported but not mined.
const MIN_SAMPLES_TO_REPORT: usize = 10;
/// A target under attack adds to the baseline while its other traffic is below this multiple of the usual rate.
const ORDINARY_UNDER_ATTACK: f64 = 2.0;
/// An anomaly without a pattern is reported after this time.
const NOTABLE_MS: i64 = 2_000;
/// Bounds the work of one tick.
const MAX_SUSPECTS: usize = 4;

#[derive(Clone, Debug, Default)]
pub struct Settings {
    /// Empty means every destination.
    pub targets: Vec<IpNet>,
    pub threshold: Threshold,
    /// Sources that are never described by a pattern.
    pub never_drop: Vec<Arc<Contents>>,
    /// The cluster's own addresses. Their traffic is part of the baseline, and never a flood.
    pub cluster: Arc<AddressSet>,
    pub known: Vec<KnownFlood>,
}

impl Settings {
    /// Returns the position of the known flood whose rules would drop the packet.
    fn flood_of(&self, packet: &Packet) -> Option<usize> {
        let (flood, source) = (self.known.iter().position(|flood| flood.matches(packet))?, packet.source());
        let is_exempt =
            self.cluster.contains(source) || self.never_drop.iter().any(|set| set.addresses.contains(source));
        (!is_exempt).then_some(flood)
    }
}

/// A flood that already has patterns. Its packets count neither towards anomalies nor towards the baseline.
#[derive(Clone, Debug)]
pub struct KnownFlood {
    pub name: String,
    pub target: IpNet,
    pub patterns: Vec<Pattern>,
}

impl KnownFlood {
    fn matches(&self, packet: &Packet) -> bool {
        self.target.contains(&packet.destination())
            && self.patterns.iter().any(|pattern| pattern.matches(packet))
    }

    fn overlaps(&self, net: &IpNet) -> bool {
        self.target.contains(net) || net.contains(&self.target)
    }
}

#[derive(Clone, Copy, Debug)]
pub struct Sample<'a> {
    /// The start of an Ethernet frame.
    pub header: &'a [u8],
    /// Length of the whole frame.
    pub length: u32,
    /// The sample stands for this many packets.
    pub rate: u32,
    pub is_dropped: bool,
}

pub struct Detector {
    settings: Settings,
    /// The rate of each of `settings.known`.
    known_rates: Vec<Meter>,
    targets: Targets,
    recent: Recent,
    baseline: Baseline,
    random: SmallRng,
    first_sample: Option<i64>,
    /// False during the first quarantine, when there is neither a baseline nor a usual rate.
    is_warm: bool,
    ticked_at: i64,
}

impl Detector {
    pub fn new(settings: Settings, now: i64) -> Detector {
        Detector {
            known_rates: vec![Meter::default(); settings.known.len()],
            settings,
            targets: Targets::default(),
            recent: Recent::default(),
            baseline: Baseline::new(),
            random: SmallRng::seed_from_u64(now as u64),
            first_sample: None,
            is_warm: false,
            ticked_at: now,
        }
    }

    /// Keeps everything that was learned.
    pub fn configure(&mut self, settings: Settings) {
        let mut rates = Vec::new();
        for flood in &settings.known {
            let before = self.settings.known.iter().position(|old| old.name == flood.name);
            if before.is_none() {
                self.targets.restart(&flood.target);
                // No tick has marked the samples that arrived while the flood was analysed.
                self.baseline.discard_recent(&flood.target);
            }
            rates.push(before.map(|at| self.known_rates[at]).unwrap_or_default());
        }
        (self.settings, self.known_rates) = (settings, rates);
    }

    pub fn observe(&mut self, sample: &Sample, now: i64) {
        let Sample { header, length, rate, is_dropped } = *sample;
        let Some(packet) = Packet::parse(header, length) else { return };
        let (destination, protocol) = (packet.destination(), packet.protocol());
        let Some(prefix) = prefix_of(&self.settings.targets, destination) else { return };
        self.first_sample.get_or_insert(now);
        if let Some(known) = self.settings.flood_of(&packet) {
            self.known_rates[known].add(rate, length);
            return;
        }
        // A filter already handles it.
        if is_dropped {
            return;
        }
        if !self.settings.cluster.contains(packet.source()) {
            self.targets.add(destination.into(), protocol, rate, length);
            if !is_host(&prefix) {
                self.targets.add(prefix, protocol, rate, length);
            }
            self.recent.push(RecentSample::new(now, destination, protocol, rate, length, header));
        }
        self.baseline.offer(packet, now, &mut self.random);
    }

    /// Updates the rates, and returns the anomalies that are due for an analysis. Call it about every 100 ms.
    pub fn tick(&mut self, now: i64) -> Vec<Suspect> {
        let interval = Interval::of(now - std::mem::replace(&mut self.ticked_at, now));
        let age = self.first_sample.map_or(0, |first| now - first);
        if !self.is_warm && age >= QUARANTINE_MS {
            self.is_warm = true;
            self.targets.accept_as_usual();
        }
        self.known_rates.iter_mut().for_each(|meter| meter.tick(interval));
        let (settings, floor) = (&self.settings, self.floor());
        let is_attacked = |net: &IpNet| settings.known.iter().any(|flood| flood.overlaps(net));
        self.targets.tick(now, interval, |net| Limits {
            floor: if is_attacked(net) { floor.scaled(FLOOR_UNDER_ATTACK) } else { floor },
            factor: settings.threshold.baseline_factor.into(),
            age: age as f64 / 1000.0,
            may_learn: self.is_warm && !is_attacked(net),
        });
        self.baseline.tick(now, interval, &mut self.random, |at, packet| {
            let host = IpNet::from(packet.destination());
            let mut nets = prefix_of(&settings.targets, host.addr()).into_iter().chain([host]);
            let is_tainted = |net| self.targets.get(&net).is_some_and(|target| target.tainted_at >= Some(at));
            // What a mitigation misses of its flood can stay below the threshold.
            let is_raised =
                |target: &Target| target.rate().exceeds(target.usual().scaled(ORDINARY_UNDER_ATTACK));
            let has_remainder = is_attacked(&host) && self.targets.get(&host).is_none_or(is_raised);
            !has_remainder && !nets.any(is_tainted)
        });
        self.recent.expire(now);
        self.due(now).into_iter().filter_map(|net| self.suspect(net, now)).collect()
    }

    /// Returns the current rate of each known flood, by name.
    pub fn known_rates(&self) -> impl Iterator<Item = (&str, Rate)> {
        self.settings
            .known
            .iter()
            .zip(&self.known_rates)
            .map(|(flood, meter)| (flood.name.as_str(), meter.rate))
    }

    pub fn baseline_samples(&self) -> usize {
        self.baseline.len()
    }

    fn floor(&self) -> Rate {
        let Threshold { packets_per_second, bits_per_second, .. } = self.settings.threshold;
        Rate { packets_per_second: packets_per_second as f64, bits_per_second: bits_per_second as f64 }
    }

    /// Chooses between each prefix and its hosts, and returns the largest anomalies that are due.
    fn due(&self, now: i64) -> Vec<IpNet> {
        let mut groups = BTreeMap::<IpNet, Vec<(&IpNet, &Target)>>::new();
        for (net, target) in self.targets.anomalies() {
            groups
                .entry(prefix_of(&self.settings.targets, net.addr()).unwrap_or(*net))
                .or_default()
                .push((net, target));
        }
        let packets = |(_, target): &(&IpNet, &Target)| target.rate().packets_per_second;
        let mut chosen = Vec::new();
        for group in groups.into_values() {
            let (hosts, prefix): (Vec<_>, Vec<_>) = group.into_iter().partition(|(net, _)| is_host(net));
            let of_hosts: f64 = hosts.iter().map(packets).sum();
            let is_carpet = prefix
                .first()
                .is_some_and(|prefix| hosts.len() >= CARPET_HOSTS || of_hosts < packets(prefix) / 2.0);
            chosen.extend(if is_carpet { prefix } else { hosts });
        }
        chosen.retain(|(_, target)| target.not_before <= now);
        chosen.sort_by(|a, b| packets(b).total_cmp(&packets(a)).then(a.0.cmp(b.0)));
        chosen.into_iter().take(MAX_SUSPECTS).map(|(net, _)| *net).collect()
    }

    /// Returns `None` while the anomaly has too few samples.
    fn suspect(&mut self, net: IpNet, now: i64) -> Option<Suspect> {
        let floor = self.floor();
        let target = self.targets.get_mut(&net)?;
        let since = target.since?;
        let is_wanted =
            |sample: &RecentSample| net.contains(&sample.destination) && target.is_affected(sample.protocol);
        // The flood began before its rate crossed the limit.
        let drawn = self.recent.draw(since - 200, &mut self.random, is_wanted).into_iter();
        let parsed =
            drawn.filter_map(|captured| Some((Packet::parse(&captured.bytes, captured.length)?, captured)));
        let attack: Vec<_> = parsed.filter(|(packet, _)| self.settings.flood_of(packet).is_none()).collect();
        let lasted = now - since;
        let has_enough = attack.len() >= if lasted < 1_000 { ENOUGH_SAMPLES } else { MIN_SAMPLES };
        // The first retries come quickly. An anomaly that persists has no pattern, and is analysed less often.
        target.not_before = now + (lasted / 4).clamp(if has_enough { 300 } else { 0 }, 500);
        let is_notable = self.is_warm && lasted >= NOTABLE_MS && target.rate().exceeds(floor);
        (has_enough || is_notable && attack.len() >= MIN_SAMPLES_TO_REPORT).then(|| Suspect {
            target: net,
            rate: target.rate(),
            usual: target.usual(),
            excess_share: target.excess_share(),
            attack,
            baseline: self.baseline.for_mining(&net, &mut self.random),
            never_drop: self.settings.never_drop.clone(),
            is_notable,
            has_enough_samples: has_enough,
            cold_floor: (!self.is_warm).then_some(floor),
        })
    }
}

/// Returns the tracked prefix of a destination, which never extends beyond `targets`. Returns `None` if it is not protected.
fn prefix_of(targets: &[IpNet], destination: IpAddr) -> Option<IpNet> {
    if destination.is_multicast() {
        return None;
    }
    let covering = targets.iter().filter(|target| target.contains(&destination)).map(IpNet::prefix_len).min();
    let widest = covering.or(targets.is_empty().then_some(0))?;
    let length = widest.max(if destination.is_ipv4() { PREFIX_V4 } else { PREFIX_V6 });
    IpNet::new(destination, length).ok().map(|net| net.trunc())
}

fn is_host(net: &IpNet) -> bool {
    net.prefix_len() == net.max_prefix_len()
}
