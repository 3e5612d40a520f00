//! Chooses the anomalies to analyse, and collects the samples of each.

use std::collections::BTreeMap;

use ipnet::IpNet;

use super::{Detector, LoweredThreshold};
use crate::detect::known::RuleKind;
use crate::detect::recent::RecentSample;
use crate::detect::sample::SAMPLE_DELAY_MS;
use crate::detect::settings::{Nets, Settings};
use crate::detect::spread;
use crate::detect::suspect::{AttackSample, Suspect};
use crate::detect::targets::Target;
use crate::mine::{Reaction, may_be_clients};
use crate::tuning::TUNING;

/// A network with this many attacked hosts or prefixes is analysed instead of them.
const MIN_CARPET_PARTS: usize = 4;
/// Bounds the work of one tick.
const MAX_SUSPECTS: usize = 4;
/// An anomaly is young for this long, and is mined only if it has [`MIN_SAMPLES_WHILE_YOUNG`].
const YOUNG_MS: i64 = 1_000;
const MIN_SAMPLES_WHILE_YOUNG: usize = 300;
/// An older anomaly is mined once it has this many samples.
const MIN_SAMPLES_TO_MINE: usize = 50;
/// With this many, a lasting anomaly is reported but not mined.
const MIN_SAMPLES_TO_REPORT: usize = 10;
/// The samples of this time before an anomaly count too, because the flood began before its rate crossed the limit.
const LEAD_MS: i64 = 200;
/// The bounds of the pause between two analyses of one anomaly.
const MIN_RETRY_DELAY_MS: i64 = 300;
const MAX_RETRY_DELAY_MS: i64 = 500;

struct Anomaly<'a> {
    net: IpNet,
    target: &'a Target,
}

impl Anomaly<'_> {
    fn packets_per_second(&self) -> f64 {
        self.target.rate().packets_per_second
    }
}

impl Detector {
    /// Chooses between each network and its parts, and returns the largest anomalies that are due.
    pub(super) fn due_anomalies(&self, now: i64) -> Vec<IpNet> {
        let anomalies = self.targets.anomalies().map(|(net, target)| Anomaly { net: *net, target }).collect();
        let anomalies = self.merge(anomalies, |nets| nets.prefix);
        let mut anomalies = self.merge(anomalies, |nets| nets.whole);

        anomalies.retain(|anomaly| anomaly.target.not_before <= now);
        anomalies.sort_by(|a, b| {
            b.packets_per_second().total_cmp(&a.packets_per_second()).then(a.net.cmp(&b.net))
        });
        anomalies.into_iter().take(MAX_SUSPECTS).map(|anomaly| anomaly.net).collect()
    }

    /// Keeps a parent's anomaly if the flood is spread over the parent, and otherwise the anomalies within it.
    fn merge<'a>(&self, anomalies: Vec<Anomaly<'a>>, parent_of: fn(Nets) -> IpNet) -> Vec<Anomaly<'a>> {
        let mut by_parent = BTreeMap::<IpNet, Vec<Anomaly>>::new();
        for anomaly in anomalies {
            let parent = match self.settings.nets_of(anomaly.net.addr()).map(parent_of) {
                Some(parent) if parent.contains(&anomaly.net) => parent,
                _ => anomaly.net,
            };
            by_parent.entry(parent).or_default().push(anomaly);
        }

        let mut merged = Vec::new();
        for (parent, group) in by_parent {
            let (whole, parts): (Vec<_>, Vec<_>) =
                group.into_iter().partition(|anomaly| anomaly.net == parent);
            if whole.first().is_some_and(|whole| is_carpet(whole, &parts)) {
                merged.extend(whole);
            } else {
                merged.extend(parts);
            }
        }
        merged
    }

    /// Collects the samples of an anomaly, and schedules its next analysis. Returns `None` while it has too few samples.
    ///
    /// It also lowers the nodes' threshold if the flood is spread thinly.
    pub(super) fn suspect(&mut self, net: IpNet, now: i64) -> Option<Suspect> {
        let target = self.targets.get_mut(&net)?;
        let anomaly_start = target.anomaly_start()?;
        let lasted_ms = now - anomaly_start;
        let flood_start = anomaly_start - LEAD_MS;

        let mut draw = |start, is_chosen: &dyn Fn(&RecentSample) -> bool| {
            let mut samples = self.recent.draw(start, &mut self.random, is_chosen);
            apply_known_floods(&mut samples, &self.settings);
            samples
        };
        let is_affected =
            |sample: &RecentSample| net.contains(&sample.destination) && target.is_affected(sample.class);
        let attack = draw(flood_start, &is_affected);
        let answered =
            draw(flood_start, &|sample| is_affected(sample) && sample.reaction == Reaction::Answered);
        if lasted_ms >= TUNING.spread_delay_ms {
            let newest = draw(now - TUNING.spread_delay_ms / 2, &is_affected);
            if let Some(divisor) = spread::divisor(target, &newest, self.settings.floor_of(&net)) {
                self.lowered
                    .entry(net)
                    .or_insert(LoweredThreshold { divisor, needed_at: now })
                    .renew(divisor, now);
            }
        }

        let min_samples = if lasted_ms < YOUNG_MS { MIN_SAMPLES_WHILE_YOUNG } else { MIN_SAMPLES_TO_MINE };
        let has_enough_samples = attack.len() >= min_samples;
        let is_lasting = lasted_ms >= TUNING.report_delay_ms;
        target.not_before = now + retry_delay_ms(lasted_ms, has_enough_samples);
        target.is_hostile =
            is_lasting && !may_be_clients(&Vec::from_iter(attack.iter().map(|sample| &sample.packet)));

        let is_worth_reporting = is_lasting && attack.len() >= MIN_SAMPLES_TO_REPORT;
        if !has_enough_samples && !is_worth_reporting {
            return None;
        }
        Some(Suspect {
            target: net,
            lasted_ms: now - flood_start + SAMPLE_DELAY_MS,
            rate: target.affected_rate(),
            usual: target.usual_total(),
            usual_unwanted: target.usual(),
            surge: target.surge(),
            floor: self.settings.floor(),
            current_floor: self.settings.floor_of(&net),
            excess_share: target.excess_share(),
            attack,
            answered,
            baseline: self.baseline.snapshot(&mut self.random),
            never_drop: self.settings.never_drop.clone(),
            is_lasting,
            guards_uplink: self.settings.guards_uplink,
            disabled_defences: self.settings.disabled_defences.clone(),
            has_enough_samples,
        })
    }
}

impl LoweredThreshold {
    /// Each new divisor is a new plan, so the divisor changes only if it has at least doubled.
    fn renew(&mut self, divisor: u32, now: i64) {
        if divisor >= 2 * self.divisor {
            self.divisor = divisor;
        }
        self.needed_at = now;
    }
}

/// Whether a network has many attacked parts, or most of its flood goes elsewhere than to those parts.
fn is_carpet(whole: &Anomaly, parts: &[Anomaly]) -> bool {
    let rate_of_parts: f64 = parts.iter().map(Anomaly::packets_per_second).sum();
    parts.len() >= MIN_CARPET_PARTS || rate_of_parts < whole.packets_per_second() / 2.0
}

/// Returns the pause before the next analysis.
/// The first retries come quickly. An anomaly that persists has no pattern, and is analysed less often.
fn retry_delay_ms(lasted_ms: i64, has_enough_samples: bool) -> i64 {
    let shortest = if has_enough_samples { MIN_RETRY_DELAY_MS } else { 0 };
    (lasted_ms / 4).clamp(shortest, MAX_RETRY_DELAY_MS)
}

/// Removes the samples that a mined rule matches. A sample for which a node has proposed a rule counts as defended.
fn apply_known_floods(samples: &mut Vec<AttackSample>, settings: &Settings) {
    samples.retain_mut(|sample| {
        // The node's armed rules do not count here, because their samples are already marked.
        let is_defended = false;
        let Some((position, _)) = settings.flood_of(&sample.packet, is_defended) else { return true };
        sample.is_defended = true;
        settings.known[position].kind != RuleKind::Mined
    });
}
