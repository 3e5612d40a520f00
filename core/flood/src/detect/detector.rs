//! The detector of one XdpProtection.

mod intake;
mod suspects;

use std::collections::BTreeMap;

use ipnet::IpNet;
use rand::SeedableRng;
use rand::rngs::SmallRng;

use crate::detect::backends::Backends;
use crate::detect::baseline::{Baseline, Standing};
use crate::detect::capacity::Capacity;
use crate::detect::flow_spec;
use crate::detect::known::{FloodReport, FloodWatch, KnownFlood, RuleKind};
use crate::detect::rate::Interval;
use crate::detect::recent::Recent;
use crate::detect::senders::{Senders, WARM_UP_MS};
use crate::detect::settings::{Nets, Settings};
use crate::detect::suspect::Suspect;
use crate::detect::tally::Tally;
use crate::detect::targets::{Class, Limits, Target, Targets, UsualRates};
use crate::mine::Packet;
use crate::tuning::TUNING;

/// A target under attack adds to the baseline while its other traffic is below this multiple of the usual rate.
const MAX_ORDINARY_FACTOR: f64 = 2.0;

pub struct Detector {
    settings: Settings,
    /// One for each of `settings.known`.
    watches: Vec<FloodWatch>,
    senders: Senders,
    backends: Backends,
    targets: Targets,
    recent: Recent,
    baseline: Baseline,
    /// The unwanted packets since `tallied_since`.
    tally: Tally,
    tallied_since: i64,
    /// By the target of a thinly spread flood.
    lowered: BTreeMap<IpNet, LoweredThreshold>,
    random: SmallRng,
    first_batch_at: Option<i64>,
    ticked_at: i64,
}

struct LoweredThreshold {
    /// The nodes divide their threshold by this number.
    divisor: u32,
    /// When the flood last needed the lower threshold.
    needed_at: i64,
}

impl Detector {
    pub fn new(settings: Settings, capacity: Capacity, now: i64) -> Detector {
        Detector {
            watches: vec![FloodWatch::default(); settings.known.len()],
            settings,
            senders: Senders::default(),
            backends: Backends::default(),
            targets: Targets::new(capacity.targets),
            recent: Recent::new(capacity.recent_samples),
            baseline: Baseline::new(capacity.baseline_samples),
            tally: Tally::default(),
            tallied_since: now,
            lowered: BTreeMap::new(),
            random: SmallRng::seed_from_u64(now as u64),
            first_batch_at: None,
            ticked_at: now,
        }
    }

    /// Continues from the [`Detector::usual_rates`] of an earlier leader.
    #[must_use]
    pub fn inheriting(mut self, usual: &[UsualRates]) -> Detector {
        self.targets.inherit(usual);
        self
    }

    /// Replaces the settings, and keeps everything that was learned.
    pub fn configure(&mut self, settings: Settings) {
        let mut watches = Vec::new();
        for flood in &settings.known {
            let old_position = self.settings.known.iter().position(|old| old.name == flood.name);
            let old_patterns = old_position.map(|position| &self.settings.known[position].patterns);

            let has_more_patterns = old_patterns.is_none_or(|old| old.len() < flood.patterns.len());
            if has_more_patterns && flood.kind == RuleKind::Mined {
                self.targets.restart(&flood.target, self.ticked_at);
                // No tick has marked the samples that arrived while the flood was analysed.
                self.baseline.discard_recent(&flood.target);
            }

            let mut watch = old_position.map_or_default(|position| self.watches[position].clone());
            if old_patterns != Some(&flood.patterns) {
                watch.flow_spec = flow_spec::judge(flood.target, &flood.patterns, &self.baseline);
            }
            watches.push(watch);
        }
        self.settings = settings;
        self.watches = watches;
    }

    /// Updates the rates, and returns the anomalies that are due for an analysis. Call it about every 100 ms.
    pub fn tick(&mut self, now: i64) -> Vec<Suspect> {
        let interval = Interval::of(now - self.ticked_at);
        self.ticked_at = now;

        self.senders.forget_silent(now);
        self.backends.forget_silent(now);
        for watch in &mut self.watches {
            watch.tick(interval, self.settings.floor());
        }
        self.tick_targets(interval, now);
        self.baseline.tick(now, interval, &mut self.random, |arrived, packet| {
            standing_of(packet, arrived, &self.settings, &self.targets)
        });
        self.recent.expire(now);
        self.restore_thresholds(now);

        self.due_anomalies(now).into_iter().filter_map(|net| self.suspect(net, now)).collect()
    }

    /// Reports on each known flood, by name.
    pub fn known_floods(&self) -> impl Iterator<Item = (&str, FloodReport)> {
        let watches = self.settings.known.iter().zip(&self.watches);
        watches.map(|(flood, watch)| (flood.name.as_str(), watch.report(self.settings.floor(), flood.kind)))
    }

    /// Returns the unwanted packets that the nodes have sampled since the last call.
    pub fn take_tally(&mut self, now: i64) -> Tally {
        let seconds = (now - self.tallied_since) as f64 / 1e3;
        self.tallied_since = now;
        Tally { seconds, ..std::mem::take(&mut self.tally) }
    }

    /// Returns the usual rates that are high enough to raise their target's threshold.
    pub fn usual_rates(&self) -> Vec<UsualRates> {
        let factor = f64::from(self.settings.threshold.baseline_factor);
        let min_rate = self.settings.floor().scaled(1.0 / factor);
        self.targets.usual_rates(min_rate)
    }

    /// Returns the targets of thinly spread floods, each with the divisor of the nodes' threshold.
    pub fn lowered(&self) -> Vec<(IpNet, u32)> {
        self.lowered.iter().map(|(target, lowered)| (*target, lowered.divisor)).collect()
    }

    pub fn baseline_samples(&self) -> usize {
        self.baseline.len()
    }

    /// Updates the rates of all targets, and finds their anomalies.
    fn tick_targets(&mut self, interval: Interval, now: i64) {
        let settings = &self.settings;
        let age_ms = self.first_batch_at.map_or(0, |first_batch_at| now - first_batch_at);
        self.targets.tick(now, interval, |net| Limits {
            floor: settings.floor_of(net),
            baseline_factor: settings.threshold.baseline_factor.into(),
            age_seconds: age_ms as f64 / 1000.0,
            may_learn: age_ms >= WARM_UP_MS && !settings.is_attacked(net),
        });
    }

    /// Forgets the lowered thresholds that are no longer needed.
    fn restore_thresholds(&mut self, now: i64) {
        self.lowered.retain(|net, lowered| {
            // A node renews a proposal only while it sees an excess.
            let is_proposal = |flood: &KnownFlood| flood.kind == RuleKind::Proposed && flood.overlaps(net);
            now - lowered.needed_at < TUNING.spread_hold_ms || self.settings.known.iter().any(is_proposal)
        });
    }
}

/// Judges a packet at the end of its quarantine, by what has happened at its destination since it arrived.
fn standing_of(packet: &Packet, arrived: i64, settings: &Settings, targets: &Targets) -> Standing {
    // The part of a flood that its mitigation misses can stay below the threshold.
    let host = IpNet::from(packet.destination());
    let is_raised = |target: &Target| target.rate().exceeds(target.usual().scaled(MAX_ORDINARY_FACTOR));
    if settings.is_attacked(&host) && targets.get(&host).is_none_or(is_raised) {
        return Standing::Tainted;
    }

    let mut standing = Standing::Ordinary;
    for net in settings.nets_of(host.addr()).into_iter().flat_map(Nets::distinct) {
        let Some(target) = targets.get(&net) else { continue };
        if target.tainted_at >= Some(arrived) {
            return Standing::Tainted;
        }
        if target.has_grown(Class::of(packet), arrived) {
            standing = Standing::Doubtful;
        }
    }
    standing
}
