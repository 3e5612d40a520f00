//! The detector of one XdpProtection.

use std::collections::BTreeMap;

use ipnet::IpNet;
use rand::SeedableRng;
use rand::rngs::SmallRng;

use crate::detect::backends::Backends;
use crate::detect::baseline::{Baseline, Standing};
use crate::detect::capacity::Capacity;
use crate::detect::known::{FloodReport, FloodWatch, RuleKind};
use crate::detect::rate::{Interval, Rate};
use crate::detect::recent::{Recent, RecentSample};
use crate::detect::sample::{Fate, SAMPLE_DELAY_MS, Sample, Sender, Witness};
use crate::detect::senders::{Senders, WARM_UP_MS};
use crate::detect::settings::{Nets, Settings};
use crate::detect::suspect::{AttackSample, Suspect};
use crate::detect::targets::{Class, Limits, Target, Targets, UsualRates};
use crate::detect::{flow_spec, spread};
use crate::mine::{Packet, Reaction, may_be_clients};
use crate::tuning::TUNING;

/// A network with this many attacked hosts or prefixes is analysed instead of them.
const CARPET_PARTS: usize = 4;
/// An anomaly is analysed once it has this many samples. After a second, the smaller number is enough.
const ENOUGH_SAMPLES: usize = 300;
const MIN_SAMPLES: usize = 50;
/// With this many, an anomaly is reported but not mined.
const MIN_SAMPLES_TO_REPORT: usize = 10;
/// A target under attack adds to the baseline while its other traffic is below this multiple of the usual rate.
const ORDINARY_UNDER_ATTACK: f64 = 2.0;
/// Bounds the work of one tick.
const MAX_SUSPECTS: usize = 4;

type Anomaly<'a> = (&'a IpNet, &'a Target);

pub struct Detector {
    settings: Settings,
    /// One for each of `settings.known`.
    watches: Vec<FloodWatch>,
    senders: Senders,
    backends: Backends,
    targets: Targets,
    recent: Recent,
    baseline: Baseline,
    /// The divisor of the nodes' threshold for each target, and when it was last needed.
    lowered: BTreeMap<IpNet, (u32, i64)>,
    random: SmallRng,
    first_batch: Option<i64>,
    ticked_at: i64,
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
            lowered: BTreeMap::new(),
            random: SmallRng::seed_from_u64(now as u64),
            first_batch: None,
            ticked_at: now,
        }
    }

    /// Continues from the [`Detector::usual_rates`] of an earlier leader.
    #[must_use]
    pub fn inheriting(mut self, usual: &[UsualRates]) -> Detector {
        self.targets.inherit(usual);
        self
    }

    /// Keeps everything that was learned.
    pub fn configure(&mut self, settings: Settings) {
        let mut watches = Vec::new();
        for flood in &settings.known {
            let before = self.settings.known.iter().position(|old| old.name == flood.name);
            let has_grown =
                before.is_none_or(|at| self.settings.known[at].patterns.len() < flood.patterns.len());
            if has_grown && flood.kind == RuleKind::Mined {
                self.targets.restart(&flood.target, self.ticked_at);
                // No tick has marked the samples that arrived while the flood was analysed.
                self.baseline.discard_recent(&flood.target);
            }
            let mut watch = before.map(|at| self.watches[at].clone()).unwrap_or_default();
            if before.is_none_or(|at| self.settings.known[at].patterns != flood.patterns) {
                watch.flow_spec = flow_spec::judge(flood.target, &flood.patterns, &self.baseline);
            }
            watches.push(watch);
        }
        (self.settings, self.watches) = (settings, watches);
    }

    /// Takes one batch. An empty batch shows that its sender is there and has no traffic.
    pub fn observe(&mut self, sender: &Sender, samples: &[Sample], now: i64) {
        self.first_batch.get_or_insert(now);
        let (witness, warm_at) = (sender.witness(), self.senders.hear(&sender.name, now));
        samples.iter().for_each(|sample| self.observe_one(sample, &witness, warm_at, now));
    }

    fn observe_one(&mut self, sample: &Sample, witness: &Witness, warm_at: Option<i64>, now: i64) {
        let Some(packet) = Packet::parse(sample.header, sample.length) else { return };
        let (is_defended, is_wanted) = (sample.fate == Fate::Defended, sample.reaction == Reaction::Wanted);
        let is_prevented = is_defended && sample.reaction == Reaction::Unknown;
        let reaction = if is_prevented { Reaction::Prevented } else { sample.reaction };
        let packet = packet.with_reaction(reaction).with_dns_answer(sample.no_such_name);
        let Some(nets) = self.settings.nets_of(packet.destination()) else { return };
        let is_replaced = self.backends.replace(sample, packet.destination(), now);
        let flood = self.settings.flood_of(&packet, is_defended);
        if !self.watches.is_empty()
            && (sample.reaction.is_welcome() || self.settings.is_exempt(packet.source()))
        {
            for (watch, known) in self.watches.iter_mut().zip(&self.settings.known) {
                flow_spec::protect(&mut watch.flow_spec, &known.patterns, &packet);
            }
        }
        if let Some((known, pattern)) = flood.filter(|_| !is_wanted) {
            if self.settings.known[known].sole_witness.as_ref() != Some(witness) {
                self.watches[known].add_confirmation(sample);
            }
            if !is_replaced {
                self.watches[known].add(sample, witness, &packet, pattern);
            }
            if !self.watches[known].awaits_miner(self.settings.known[known].kind) {
                return;
            }
        }
        let (is_dropped, is_welcome) = (sample.fate == Fate::Dropped, sample.reaction.is_welcome());
        let fills_uplink = self.settings.guards_uplink && *witness != Witness::Switches;
        if is_replaced || (is_dropped && !fills_uplink) {
            return;
        }
        if !self.settings.cluster.contains(packet.source()) {
            // A host whose address is forged resets each SYN-ACK that it gets. That is no surge.
            let counted = nets.distinct().filter(|_| !(is_welcome && packet.is_reset()));
            counted.for_each(|net| self.targets.add(net, Class::of(&packet), sample, warm_at));
            if !is_welcome {
                self.recent.push(RecentSample::new(now, sample, &packet, witness.clone(), warm_at.is_some()));
            }
        }
        // The nodes spare a wanted packet that matches a rule. In the baseline, it would keep the rule from being made again.
        match (flood, is_welcome) {
            _ if is_dropped || is_defended => {}
            (Some(_), _) => {}
            (None, true) => self.baseline.offer_wanted(packet, &mut self.random),
            (None, false) => self.baseline.offer(packet, now, &mut self.random),
        }
    }

    /// Updates the rates, and returns the anomalies that are due for an analysis. Call it about every 100 ms.
    pub fn tick(&mut self, now: i64) -> Vec<Suspect> {
        let interval = Interval::of(now - std::mem::replace(&mut self.ticked_at, now));
        let (age, settings) = (self.first_batch.map_or(0, |first| now - first), &self.settings);
        self.senders.forget_silent(now);
        self.backends.forget_silent(now);
        self.watches.iter_mut().for_each(|watch| watch.tick(interval, settings.floor()));
        self.targets.tick(now, interval, |net| Limits {
            floor: floor_of(settings, net),
            factor: settings.threshold.baseline_factor.into(),
            age: age as f64 / 1000.0,
            may_learn: age >= WARM_UP_MS && !is_attacked(settings, net),
        });
        self.baseline.tick(now, interval, &mut self.random, |at, packet| {
            let host = IpNet::from(packet.destination());
            let nets = || settings.nets_of(host.addr()).into_iter().flat_map(Nets::distinct);
            let is_tainted = |net| self.targets.get(&net).is_some_and(|target| target.tainted_at >= Some(at));
            // What a mitigation misses of its flood can stay below the threshold.
            let is_raised =
                |target: &Target| target.rate().exceeds(target.usual().scaled(ORDINARY_UNDER_ATTACK));
            let has_remainder = is_attacked(settings, &host) && self.targets.get(&host).is_none_or(is_raised);
            let is_growing =
                |net| self.targets.get(&net).is_some_and(|target| target.has_grown(Class::of(packet), at));
            match has_remainder || nets().any(is_tainted) {
                true => Standing::Tainted,
                false if nets().any(is_growing) => Standing::Doubtful,
                false => Standing::Ordinary,
            }
        });
        self.recent.expire(now);
        // A node renews a proposal only while it sees an excess.
        let is_proposed =
            |net| settings.known.iter().any(|one| one.kind == RuleKind::Proposed && one.overlaps(&net));
        self.lowered
            .retain(|net, (_, needed_at)| now - *needed_at < TUNING.spread_hold_ms || is_proposed(*net));
        self.due(now).into_iter().filter_map(|net| self.suspect(net, now)).collect()
    }

    /// Reports on each known flood, by name.
    pub fn known_floods(&self) -> impl Iterator<Item = (&str, FloodReport)> {
        let watches = self.settings.known.iter().zip(&self.watches);
        watches.map(|(flood, watch)| (flood.name.as_str(), watch.report(self.settings.floor(), flood.kind)))
    }

    /// Returns the usual rates that are high enough to raise their target's threshold.
    pub fn usual_rates(&self) -> Vec<UsualRates> {
        let factor = f64::from(self.settings.threshold.baseline_factor);
        self.targets.usual_rates(self.settings.floor().scaled(1.0 / factor))
    }

    /// Returns the targets of thinly spread floods, each with the divisor of the nodes' threshold.
    pub fn lowered(&self) -> Vec<(IpNet, u32)> {
        self.lowered.iter().map(|(target, (divisor, _))| (*target, *divisor)).collect()
    }

    pub fn baseline_samples(&self) -> usize {
        self.baseline.len()
    }

    /// Chooses between each network and its parts, and returns the largest anomalies that are due.
    fn due(&self, now: i64) -> Vec<IpNet> {
        let of_prefixes = self.merge(self.targets.anomalies().collect(), |nets| nets.prefix);
        let mut chosen = self.merge(of_prefixes, |nets| nets.whole);
        chosen.retain(|(_, target)| target.not_before <= now);
        chosen.sort_by(|a, b| packets(b).total_cmp(&packets(a)).then(a.0.cmp(b.0)));
        chosen.into_iter().take(MAX_SUSPECTS).map(|(net, _)| *net).collect()
    }

    /// Replaces the anomalies within one parent by the parent's own if the flood is spread over it, and otherwise leaves that out.
    fn merge<'a>(&self, anomalies: Vec<Anomaly<'a>>, parent_of: fn(Nets) -> IpNet) -> Vec<Anomaly<'a>> {
        let mut groups = BTreeMap::<IpNet, Vec<Anomaly>>::new();
        for (net, target) in anomalies {
            let parent =
                self.settings.nets_of(net.addr()).map(parent_of).filter(|parent| parent.contains(net));
            groups.entry(parent.unwrap_or(*net)).or_default().push((net, target));
        }
        let choose = |(parent, group): (IpNet, Vec<Anomaly<'a>>)| {
            let (whole, parts): (Vec<_>, Vec<_>) = group.into_iter().partition(|(net, _)| **net == parent);
            let of_parts: f64 = parts.iter().map(packets).sum();
            let is_carpet = whole
                .first()
                .is_some_and(|whole| parts.len() >= CARPET_PARTS || of_parts < packets(whole) / 2.0);
            if is_carpet { whole } else { parts }
        };
        groups.into_iter().flat_map(choose).collect()
    }

    /// Returns `None` while the anomaly has too few samples.
    fn suspect(&mut self, net: IpNet, now: i64) -> Option<Suspect> {
        let target = self.targets.get_mut(&net)?;
        let since = target.since.map(|since| target.interrupted_since(since).unwrap_or(since))?;
        let belongs =
            |sample: &RecentSample| net.contains(&sample.destination) && target.is_affected(sample.class);
        // The flood began before its rate crossed the limit.
        let (start, lasted, settings) = (since - 200, now - since, &self.settings);
        let mut draw = |start, is_wanted: &dyn Fn(&RecentSample) -> bool| {
            let mut drawn = self.recent.draw(start, &mut self.random, is_wanted);
            drawn.retain_mut(|sample| is_unmined(settings, sample));
            drawn
        };
        let attack = draw(start, &belongs);
        let answered = draw(start, &|sample| belongs(sample) && sample.reaction == Reaction::Answered);
        if lasted >= TUNING.spread_delay_ms
            && let newest = draw(now - TUNING.spread_delay_ms / 2, &belongs)
            && let Some(divisor) = spread::divisor(target, &newest, floor_of(settings, &net))
        {
            // Each new divisor is a new plan.
            let known = self.lowered.get(&net).map(|(known, _)| *known).filter(|known| divisor < 2 * known);
            self.lowered.insert(net, (known.unwrap_or(divisor), now));
        }
        let has_enough = attack.len() >= if lasted < 1_000 { ENOUGH_SAMPLES } else { MIN_SAMPLES };
        // The first retries come quickly. An anomaly that persists has no pattern, and is analysed less often.
        target.not_before = now + (lasted / 4).clamp(if has_enough { 300 } else { 0 }, 500);
        let is_lasting = lasted >= TUNING.report_delay_ms;
        target.is_hostile =
            is_lasting && !may_be_clients(&attack.iter().map(|sample| &sample.packet).collect::<Vec<_>>());
        (has_enough || is_lasting && attack.len() >= MIN_SAMPLES_TO_REPORT).then(|| Suspect {
            target: net,
            lasted_ms: now - start + SAMPLE_DELAY_MS,
            rate: target.affected_rate(),
            usual: target.usual_total(),
            usual_unwanted: target.usual(),
            surge: target.surge(),
            floor: self.settings.floor(),
            current_floor: floor_of(&self.settings, &net),
            excess_share: target.excess_share(),
            attack,
            answered,
            baseline: self.baseline.snapshot(&mut self.random),
            never_drop: self.settings.never_drop.clone(),
            is_lasting,
            guards_uplink: self.settings.guards_uplink,
            disabled_defences: self.settings.disabled_defences.clone(),
            has_enough_samples: has_enough,
        })
    }
}

/// Whether no mined rule matches the sample. A sample for which a node has proposed a rule counts as defended.
fn is_unmined(settings: &Settings, sample: &mut AttackSample) -> bool {
    let kind = settings.flood_of(&sample.packet, false).map(|(at, _)| settings.known[at].kind);
    sample.is_defended |= kind.is_some();
    kind != Some(RuleKind::Mined)
}

fn is_attacked(settings: &Settings, net: &IpNet) -> bool {
    settings.known.iter().any(|flood| flood.overlaps(net))
}

fn floor_of(settings: &Settings, net: &IpNet) -> Rate {
    settings.floor().scaled(if is_attacked(settings, net) { TUNING.second_vector_share } else { 1.0 })
}

fn packets((_, target): &Anomaly) -> f64 {
    target.rate().packets_per_second
}
