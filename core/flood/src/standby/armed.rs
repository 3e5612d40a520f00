//! Follows one armed rule: its flood, the senders that it must spare, and the moment to end it.

mod kind;
mod reporting;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use std::sync::Arc;

use sluice_abi::armed_flags::LISTED_SOURCES;
use sluice_plan::StandbyDefence;

use super::limit::Limit;
use super::node::{Node, NodeSample, Treatment};
use super::proposal::Proposal;
use super::rule::Rule;
use super::senders::Senders;

use super::trickle::Trickle;
use super::waiting::SECOND;
use crate::detect::{CapturedPacket, Interval, MAX_EVIDENCE, Meter, Peak, Rate, Regulars};
use crate::mine::{MAX_SPARED, Packet, Pattern, Reaction, ReactionCounts};
use crate::tuning::TUNING;
use kind::Repeater;
pub use kind::{ArmedKind, Truncated, Truncation};

/// The number of sources that one rule can list.
pub(crate) const MAX_LISTED: usize = 1_024;
/// Each reading of the peak covers at least this time.
const READING_MS: i64 = SECOND / 4;
/// A busy client loses its exemption if the node ignores more than this load from its address in a second.
const MAX_IGNORED_LOAD: f64 = 1.0;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Ending {
    /// The flood is over, or the plan no longer allows the rule.
    Expired,
    /// The node wants the packets.
    Lifted,
    /// Resolvers cannot come back over TCP.
    Blocked,
}

/// The samples that met a rule in one interval.
pub(super) struct Tested<'a> {
    pub dropped: Vec<NodeSample>,
    pub trickled: Vec<NodeSample>,
    /// Between two pulses only clients meet the rule, so their samples say nothing about the flood.
    pub is_flooded: bool,
    pub node: &'a dyn Node,
    pub now: i64,
}

/// The flood's traffic since the last reading of its peak.
#[derive(Default)]
struct OpenReading {
    volume: Rate,
    covered_ms: i64,
}

/// A defence's own reason to end its rule. It may also adjust the rule.
type EndCheck = Box<dyn FnMut(&mut Armed, &Tested) -> Option<Ending> + Send>;

pub struct Armed {
    pub rule: Rule,
    pub kind: ArmedKind,
    pub spared: BTreeSet<IpAddr>,
    /// When the flood began. The sources that the node has served earlier are regulars.
    pub began: i64,
    pub regulars_per_second: u64,
    /// The packets that have passed as stubs, or for their length although the node has ignored them.
    leaked: Meter,
    pub has_trickle: bool,
    /// Without one, only the trickle shows that the rule is wrong.
    end_check: Option<EndCheck>,
    /// The data plane does not get the rule, because the mode forbids it.
    pub(super) is_proposed: bool,
    /// The leader may have lowered it.
    pub(super) threshold: Rate,
    pattern: Pattern,
    armed_at: i64,
    pub(super) flooded_at: i64,
    ended: Option<(Ending, i64)>,
    pub(super) reported_at: Option<i64>,
    /// The reports that have been sent since the end.
    pub(super) final_reports: u32,
    evidence: Arc<[CapturedPacket]>,
    /// The node's reactions before the rule.
    reactions: ReactionCounts,
    pub(super) dropped: Meter,
    /// Its own drops, and the matching packets that a mined rule has dropped first.
    pub(super) flood: Meter,
    pub(super) admitted: Meter,
    /// The last reading of the flood.
    rate: Rate,
    peak: Peak,
    open_reading: OpenReading,
    /// An estimate of all packets that the rule has dropped.
    total_dropped: u64,
    /// The samples that it has dropped in this interval.
    dropped_samples: Vec<NodeSample>,
    /// The samples that it has let through in this interval.
    trickled_samples: Vec<NodeSample>,
    pub(super) trickle: Trickle,
    regulars: Regulars,
    /// The spared sources that are clients.
    pub(super) busy: BTreeSet<IpAddr>,
    /// The load that the node has ignored from each of them in this second.
    ignored_load: BTreeMap<IpAddr, f64>,
}

impl Armed {
    /// Returns a rule that is only proposed. The guard then sets its threshold and its spared sources.
    pub(super) fn new(proposal: &Proposal, now: i64) -> Armed {
        let &Proposal { rule, ref samples, began, rate } = proposal;
        let reactions = samples.iter().map(|sample| sample.packet.reaction()).collect();
        Armed {
            rule,
            kind: ArmedKind::Plain,
            spared: BTreeSet::new(),
            busy: BTreeSet::new(),
            ignored_load: BTreeMap::new(),
            began,
            regulars_per_second: 0,
            leaked: Meter::default(),
            has_trickle: true,
            end_check: None,
            is_proposed: true,
            threshold: rate,
            pattern: rule.pattern(Vec::new(), &[], reactions),
            armed_at: now,
            flooded_at: now,
            ended: None,
            reported_at: None,
            final_reports: 0,
            evidence: samples.iter().take(MAX_EVIDENCE / 2).map(|sample| sample.captured.clone()).collect(),
            reactions,
            dropped: Meter::default(),
            flood: Meter::default(),
            admitted: Meter::default(),
            rate,
            peak: Peak::estimated(rate),
            open_reading: OpenReading::default(),
            total_dropped: 0,
            dropped_samples: Vec::new(),
            trickled_samples: Vec::new(),
            trickle: Trickle::default(),
            regulars: Regulars::default(),
        }
    }

    /// Returns the rule for a limit, which lasts while it drops anything.
    /// Senders that back off would otherwise end it, and then return at their full rate.
    pub(super) fn of_limit(proposal: &Proposal, limit: Limit, now: i64) -> Armed {
        let armed = Armed { kind: ArmedKind::Limit(limit), has_trickle: false, ..Armed::new(proposal, now) };
        armed.ended_by(|armed, tested| {
            if !tested.dropped.is_empty() {
                armed.flooded_at = tested.now;
            }
            None
        })
    }

    /// Replaces the trickle's judgement with a check that runs at the end of each interval.
    pub(super) fn ended_by(
        self,
        check: impl FnMut(&mut Armed, &Tested) -> Option<Ending> + Send + 'static,
    ) -> Armed {
        Armed { end_check: Some(Box::new(check)), ..self }
    }

    /// Takes the same rule for a new excess, which may have further sources.
    pub(super) fn renew(&mut self, renewal: Armed, now: i64) {
        match (&mut self.kind, renewal.kind) {
            (ArmedKind::Ban(sources), ArmedKind::Ban(more)) => {
                let room = MAX_LISTED.saturating_sub(sources.len());
                sources.extend(more.into_iter().take(room));
            }
            (ArmedKind::Limit(limit), ArmedKind::Limit(proposed)) if self.is_proposed => *limit = proposed,
            _ => {}
        }
        self.flooded_at = now;
        // An armed rule measures its flood itself.
        if self.is_proposed {
            self.rate = renewal.rate;
            self.peak.add(self.rate);
        }
    }

    /// Whether the data plane tests the packet, if its flow is unknown.
    pub fn matches(&self, packet: &Packet) -> bool {
        !self.is_proposed
            && !self.is_trial()
            && self.rule.matches(packet)
            && (!self.is_ban()
                || self.kind.banned().contains(&self.rule.listed_prefix(packet.source()).addr()))
    }

    /// Whether the rule applies only to listed sources.
    fn is_ban(&self) -> bool {
        self.rule.traffic.description().has(LISTED_SOURCES)
    }

    /// Counts the connections that the node resets as dropped packets.
    pub(super) fn count_resets(&mut self, connections: usize) {
        self.total_dropped += connections as u64;
    }

    /// Whether it is a limit that the node only proposes.
    pub(super) fn is_doubt(&self) -> bool {
        self.is_proposed && self.kind.limit().is_some()
    }

    /// Whether it truncates only a few queries, to see whether their sources come back over TCP.
    pub fn is_trial(&self) -> bool {
        !self.is_proposed && self.kind.truncation().is_some_and(Truncation::is_trial)
    }

    /// Takes a matching sample of a flow that the node does not want yet.
    pub(super) fn add(&mut self, sample: &NodeSample) {
        let packets = f64::from(sample.rate);
        let length = sample.captured.length;
        // A limit measures all of its traffic. A defence leaves out the packets that it admits.
        let is_admitted = matches!(sample.treatment, Treatment::Passed | Treatment::Balanced);
        if self.rule.is_capacity() || !is_admitted {
            self.open_reading.volume = self.open_reading.volume.plus(Rate::of(packets, length));
        }
        match sample.treatment {
            Treatment::OverCapacity if self.rule.traffic.description().switch != StandbyDefence::Capacity => {
            }
            Treatment::DroppedByStandby | Treatment::OverCapacity => {
                self.dropped.add(packets, length);
                self.flood.add(packets, length);
                if self.kind.limit().is_none() {
                    let is_accepted = false;
                    self.regulars.add(&sample.packet, packets, is_accepted, &self.pattern);
                }
                self.total_dropped += u64::from(sample.rate);
                self.dropped_samples.push(sample.clone());
            }
            Treatment::DroppedByMitigation => self.flood.add(packets, length),
            Treatment::Dropped => {}
            Treatment::Trickled => self.trickled_samples.push(sample.clone()),
            Treatment::Passed | Treatment::Balanced | Treatment::Wanted => self.admitted.add(packets, length),
        }
    }

    /// Takes a sample that the rule has admitted, once the node has reacted to it. `is_new` says that its source was no client before
    /// the flood.
    pub(super) fn add_admitted(&mut self, sample: &NodeSample, is_served: bool, is_new: bool) {
        let source = sample.packet.source();
        if self.kind.passes_stubs() && sample.packet.is_stub_query() {
            if is_new {
                self.leaked.add(sample.rate.into(), sample.captured.length);
            }
        } else if is_served {
            if is_new && let ArmedKind::Truncation(Truncation { repeaters, .. }) = &mut self.kind {
                repeaters.push(Repeater { source, is_stub: sample.packet.is_stub_query() });
                repeaters.drain(..repeaters.len().saturating_sub(MAX_SPARED));
            }
            self.regulars.add(&sample.packet, sample.rate.into(), is_served, &self.pattern);
        } else if self.kind.passed_lengths().contains(&sample.packet.length) {
            self.leaked.add(sample.rate.into(), sample.captured.length);
        } else if self.busy.contains(&source) && sample.packet.reaction() != Reaction::Unknown {
            *self.ignored_load.entry(source).or_default() += sample.load(self.threshold);
        }
    }

    /// Ends an interval. Returns the reason to end the rule, if there is one.
    pub(super) fn tick(
        &mut self,
        node: &dyn Node,
        hold_down_ms: i64,
        elapsed_ms: i64,
        now: i64,
    ) -> Option<Ending> {
        let interval = Interval::of(elapsed_ms);
        let release_rate = self.threshold.scaled(TUNING.release_share);
        let had_flood_in_interval = self.flood.latest(interval).exceeds(release_rate);
        for meter in [&mut self.dropped, &mut self.flood, &mut self.admitted, &mut self.leaked] {
            meter.tick(interval);
        }
        self.regulars.tick(interval.seconds);
        self.read_peak(elapsed_ms);
        self.close_leaks();
        if self.is_trial() || (had_flood_in_interval && self.flood.rate.exceeds(release_rate)) {
            self.flooded_at = now;
        }

        let tested = self.take_tested(node, interval, now);
        if let Some(ending) = self.check_ending(&tested) {
            return Some(ending);
        }
        let timeout_ms = if self.is_doubt() { TUNING.doubt_timeout_ms } else { hold_down_ms };
        (now - self.flooded_at > timeout_ms).then_some(Ending::Expired)
    }

    fn read_peak(&mut self, elapsed_ms: i64) {
        self.open_reading.covered_ms += elapsed_ms;
        if self.open_reading.covered_ms >= READING_MS && !self.is_proposed {
            let OpenReading { volume, covered_ms } = std::mem::take(&mut self.open_reading);
            self.rate = volume.scaled(1e3 / covered_ms as f64);
            self.peak.add(self.rate);
        }
    }

    /// Ends the exemptions for lengths and for stub resolvers once too much of the flood uses them.
    fn close_leaks(&mut self) {
        let tolerated = self.dropped.rate.max(self.threshold).scaled(TUNING.leak_share);
        if self.leaked.rate.packets_per_second > tolerated.packets_per_second {
            match &mut self.kind {
                ArmedKind::RetryTest { passed_lengths } => *passed_lengths = 0..0,
                ArmedKind::Truncation(truncation) => truncation.passes_stubs = false,
                ArmedKind::Plain | ArmedKind::Ban(_) | ArmedKind::Limit(_) => {}
            }
        }
    }

    fn take_tested<'a>(&mut self, node: &'a dyn Node, interval: Interval, now: i64) -> Tested<'a> {
        let dropped = std::mem::take(&mut self.dropped_samples);
        let trickled = std::mem::take(&mut self.trickled_samples);
        let dropped_load: f64 = dropped.iter().map(|sample| sample.load(self.threshold)).sum();
        let is_flooded = dropped_load > TUNING.release_share * interval.seconds;
        Tested { dropped, trickled, is_flooded, node, now }
    }

    /// Runs the defence's own check if it has one, and otherwise follows the trickle.
    fn check_ending(&mut self, tested: &Tested) -> Option<Ending> {
        let Some(mut check) = self.end_check.take() else { return self.follow(&tested.trickled, tested) };
        let ending = check(self, tested);
        self.end_check = Some(check);
        ending
    }

    /// Follows the flows of these samples, and lifts the rule if the node accepts most of them.
    pub(super) fn follow(&mut self, samples: &[NodeSample], tested: &Tested) -> Option<Ending> {
        if tested.is_flooded {
            let was_answered = self.reactions.typical() == Reaction::Answered;
            for sample in samples {
                self.trickle.add(sample, was_answered, tested.now);
            }
        }
        self.trickle.poll(tested.node, tested.now);
        self.trickle.is_accepted().then_some(Ending::Lifted)
    }

    /// Spares the real senders that it has held back, until they surge or the flood forges their addresses. A capacity or a ban is meant
    /// to hold them back.
    pub(super) fn update_spared(&mut self, senders: &Senders) {
        if self.rule.is_capacity() || self.is_ban() {
            return;
        }
        for (source, load) in std::mem::take(&mut self.ignored_load) {
            if load > MAX_IGNORED_LOAD {
                self.spared.remove(&source);
                self.regulars = Regulars::default();
            }
        }

        let mut new_regulars = self.regulars.sources_to_spare(self.dropped.rate.packets_per_second);
        new_regulars.retain(|source| !self.spared.contains(source));
        if !self.pattern.covers_many_ports() {
            self.busy.extend(&new_regulars);
        }
        let room = MAX_SPARED - self.spared.len();
        self.spared.extend(new_regulars.into_iter().take(room));
        if !self.spared.is_empty() {
            let surging = senders.surging(&self.rule);
            self.spared.retain(|source| !surging.contains(source));
        }
        self.busy.retain(|source| self.spared.contains(source));
    }

    pub(super) fn end(&mut self, ending: Ending, now: i64) {
        self.ended = Some((ending, now));
        self.reported_at = None;
        self.regulars = Regulars::default();
    }
}
