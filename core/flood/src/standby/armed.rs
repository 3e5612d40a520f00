//! Follows one armed rule: its flood, the senders that it must spare, and the moment to end it.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::ops::Range;
use std::sync::Arc;

use sluice_plan::Standby;

use super::limits::{Limit, Origin};
use super::node::{Node, NodeSample, Treatment};
use super::proposal::Proposal;
use super::report::Report;
use super::rule::Rule;
use super::signs::Warning;
use super::trickle::Trickle;
use super::waiting::SECOND;
use crate::detect::{CapturedPacket, Interval, MAX_EVIDENCE, Meter, Peak, Rate, Regulars};
use crate::mine::{MAX_SPARED, Packet, Pattern, Reaction, ReactionCounts};
use crate::tuning::TUNING;

/// The sources that one rule can list.
pub(crate) const MAX_LISTED: usize = 1_024;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Ending {
    /// The flood is over, or the plan no longer allows the rule.
    Expired,
    /// The node wants the packets.
    Lifted,
    /// Resolvers cannot come back over TCP.
    Blocked,
}

/// The queries that the data plane truncates.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Truncated {
    /// A trial, so that a real crowd stays on UDP.
    Few,
    /// The trial waits for its sources.
    None,
    Unknown,
    /// Resolvers cannot reach the server over TCP. Their first queries get no answer, so that they repeat them.
    Silenced,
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

/// A defence's own reason to end its rule. It may also adjust the rule.
type EndCheck = Box<dyn FnMut(&mut Armed, &Tested) -> Option<Ending> + Send>;

pub struct Armed {
    pub rule: Rule,
    pub spared: BTreeSet<IpAddr>,
    /// If there are any, the rule applies only to these sources.
    pub banned: BTreeSet<IpAddr>,
    /// When the flood began. The sources that the node has served earlier are regulars.
    pub began: i64,
    pub regulars_per_second: u64,
    /// IP packets of these lengths need no retry.
    pub passed_lengths: Range<u16>,
    /// The queries of stub resolvers are not truncated.
    pub passes_stubs: bool,
    /// The last new sources that got in by repeating a truncated query. Forged ones do so only by chance, and once.
    /// The flag marks stubs, some of which have no TCP.
    pub(super) repeaters: Vec<(IpAddr, bool)>,
    /// The packets that have passed as stubs, or for their length although the node has ignored them.
    leaked: Meter,
    pub has_trickle: bool,
    pub truncated: Option<Truncated>,
    /// The SYNs to the same port need a challenge too.
    pub needs_challenge: bool,
    pub(super) warning: Option<Warning>,
    /// Without one, only the trickle shows that the rule is wrong.
    end_check: Option<EndCheck>,
    /// The data plane does not get the rule, because the mode forbids it.
    pub(super) is_proposed: bool,
    /// Set if the rule enforces a capacity. Its traffic may be clients, so a proposal is only a doubt.
    pub limit: Option<Limit>,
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
    /// The flood's packets and bits for the next reading of the peak, and the time that they cover.
    window: (Rate, i64),
    total: u64,
    /// The samples that it has dropped in this interval, and those that it has let through meanwhile.
    tested: Vec<NodeSample>,
    trickled: Vec<NodeSample>,
    pub(super) trickle: Trickle,
    regulars: Regulars,
    /// The spared sources that are clients, and the load that the node has ignored from each in this second.
    pub(super) busy: BTreeSet<IpAddr>,
    forged: BTreeMap<IpAddr, f64>,
}

impl Armed {
    /// The guard adds the threshold and the spared sources.
    pub(super) fn new(proposal: &Proposal, now: i64) -> Armed {
        let &Proposal { rule, ref samples, began, rate } = proposal;
        let reactions = samples.iter().map(|sample| sample.packet.reaction()).collect();
        Armed {
            rule,
            spared: BTreeSet::new(),
            busy: BTreeSet::new(),
            forged: BTreeMap::new(),
            banned: BTreeSet::new(),
            began,
            regulars_per_second: 0,
            passed_lengths: 0..0,
            passes_stubs: false,
            repeaters: Vec::new(),
            leaked: Meter::default(),
            has_trickle: true,
            truncated: None,
            needs_challenge: false,
            warning: None,
            end_check: None,
            is_proposed: true,
            limit: None,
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
            window: Default::default(),
            total: 0,
            tested: Vec::new(),
            trickled: Vec::new(),
            trickle: Trickle::default(),
            regulars: Regulars::default(),
        }
    }

    /// A limit lasts while it drops anything. Senders that back off would otherwise end it, and then return at their full rate.
    pub(super) fn of_limit(proposal: &Proposal, limit: Limit, now: i64) -> Armed {
        let armed = Armed { limit: Some(limit), has_trickle: false, ..Armed::new(proposal, now) };
        armed.ended_by(|armed, tested| {
            if !tested.dropped.is_empty() {
                armed.flooded_at = tested.now;
            }
            None
        })
    }

    pub(super) fn ended_by(
        self,
        check: impl FnMut(&mut Armed, &Tested) -> Option<Ending> + Send + 'static,
    ) -> Armed {
        Armed { end_check: Some(Box::new(check)), ..self }
    }

    /// Takes the same rule for a new excess, which may have further sources.
    pub(super) fn renew(&mut self, again: Armed, now: i64) {
        self.banned.extend(again.banned.into_iter().take(MAX_LISTED.saturating_sub(self.banned.len())));
        self.flooded_at = now;
        // An armed rule measures its flood itself.
        if self.is_proposed {
            self.rate = again.rate;
            self.peak.add(self.rate);
            self.limit = again.limit;
        }
    }

    /// Whether the data plane tests the packet, if its flow is unknown.
    pub fn matches(&self, packet: &Packet) -> bool {
        !self.is_proposed
            && !self.is_trial()
            && self.rule.matches(packet)
            && (self.banned.is_empty() || self.banned.contains(&packet.source()))
    }

    pub(super) fn is_doubt(&self) -> bool {
        self.is_proposed && self.limit.is_some()
    }

    pub fn is_trial(&self) -> bool {
        !self.is_proposed && matches!(self.truncated, Some(Truncated::Few | Truncated::None))
    }

    /// Takes a matching sample of a flow that the node does not want yet.
    pub(super) fn add(&mut self, sample: &NodeSample) {
        let (packets, length) = (f64::from(sample.rate), sample.captured.length);
        if self.rule.is_capacity() || !matches!(sample.treatment, Treatment::Passed | Treatment::Balanced) {
            self.window.0 = self.window.0.plus(Rate::of(packets, length));
        }
        match sample.treatment {
            Treatment::OverCapacity if !self.rule.is_capacity() => {}
            Treatment::DroppedByStandby | Treatment::OverCapacity => {
                self.dropped.add(packets, length);
                self.flood.add(packets, length);
                if self.limit.is_none() {
                    self.regulars.add(&sample.packet, packets, false, &self.pattern);
                }
                self.total += u64::from(sample.rate);
                self.tested.push(sample.clone());
            }
            Treatment::DroppedByMitigation => self.flood.add(packets, length),
            Treatment::Dropped => {}
            Treatment::Trickled => self.trickled.push(sample.clone()),
            Treatment::Passed | Treatment::Balanced | Treatment::Wanted => self.admitted.add(packets, length),
        }
    }

    /// Takes a sample that the rule has admitted, once the node has reacted to it.
    pub(super) fn add_admitted(&mut self, sample: &NodeSample, is_served: bool, is_new: bool) {
        let source = sample.packet.source();
        if self.passes_stubs && sample.packet.is_stub_query() {
            self.leaked.add(f64::from(sample.rate * u32::from(is_new)), sample.captured.length);
        } else if is_served {
            self.repeaters.extend(is_new.then(|| (source, sample.packet.is_stub_query())));
            self.repeaters.drain(..self.repeaters.len().saturating_sub(MAX_SPARED));
            self.regulars.add(&sample.packet, sample.rate.into(), true, &self.pattern);
        } else if self.passed_lengths.contains(&sample.packet.length) {
            self.leaked.add(sample.rate.into(), sample.captured.length);
        } else if self.busy.contains(&source) && sample.packet.reaction() != Reaction::Unknown {
            *self.forged.entry(source).or_default() += sample.load(self.threshold);
        }
    }

    /// Ends an interval. Returns the reason to end the rule, if there is one.
    pub(super) fn tick(&mut self, node: &dyn Node, hold_down: i64, elapsed: i64, now: i64) -> Option<Ending> {
        let interval = Interval::of(elapsed);
        let least = self.threshold.scaled(TUNING.release_share);
        let has_flood = self.flood.latest(interval).exceeds(least);
        for meter in [&mut self.dropped, &mut self.flood, &mut self.admitted, &mut self.leaked] {
            meter.tick(interval);
        }
        self.regulars.tick(interval.seconds);
        self.window.1 += elapsed;
        if self.window.1 >= SECOND / 4 && !self.is_proposed {
            let (volume, covered) = std::mem::take(&mut self.window);
            self.rate = volume.scaled(1e3 / covered as f64);
            self.peak.add(self.rate);
        }
        let (dropped, trickled) = (std::mem::take(&mut self.tested), std::mem::take(&mut self.trickled));
        let load: f64 = dropped.iter().map(|sample| sample.load(self.threshold)).sum();
        let is_flooded = load > TUNING.release_share * interval.seconds;
        let tolerated = self.dropped.rate.max(self.threshold).scaled(TUNING.leak_share);
        if self.leaked.rate.packets_per_second > tolerated.packets_per_second {
            (self.passed_lengths, self.passes_stubs) = (0..0, false);
        }
        if self.is_trial() || (has_flood && self.flood.rate.exceeds(least)) {
            self.flooded_at = now;
        }
        let (tested, mut check) =
            (Tested { dropped, trickled, is_flooded, node, now }, self.end_check.take());
        let ending = match &mut check {
            Some(check) => check(self, &tested),
            None => self.follow(&tested.trickled, &tested),
        };
        self.end_check = check;
        let hold_down = if self.is_doubt() { TUNING.doubt_timeout_ms } else { hold_down };
        ending.or((now - self.flooded_at > hold_down).then_some(Ending::Expired))
    }

    /// Follows the flows of these samples, and lifts the rule if the node accepts most of them.
    pub(super) fn follow(&mut self, samples: &[NodeSample], tested: &Tested) -> Option<Ending> {
        for sample in samples.iter().filter(|_| tested.is_flooded) {
            self.trickle.add(sample, self.reactions.typical() == Reaction::Answered, tested.now);
        }
        self.trickle.poll(tested.node, tested.now);
        self.trickle.is_accepted().then_some(Ending::Lifted)
    }

    /// Spares the real senders that it has held back, until the flood forges their addresses. A capacity or a ban is meant to hold them back.
    pub(super) fn spare_regulars(&mut self) {
        if self.rule.is_capacity() || !self.banned.is_empty() {
            return;
        }
        for (source, _) in std::mem::take(&mut self.forged).iter().filter(|(_, load)| **load > 1.0) {
            self.spared.remove(source);
            self.regulars = Regulars::default();
        }
        let found = self.regulars.found(self.dropped.rate.packets_per_second);
        let new: Vec<IpAddr> = found.into_iter().filter(|source| !self.spared.contains(source)).collect();
        self.busy.extend(new.iter().filter(|_| !self.pattern.covers_many_ports()));
        self.spared.extend(new.into_iter().take(MAX_SPARED - self.spared.len()));
        self.busy.retain(|source| self.spared.contains(source));
    }

    pub(super) fn end(&mut self, ending: Ending, now: i64) {
        (self.ended, self.reported_at, self.regulars) = (Some((ending, now)), None, Regulars::default());
    }

    /// Whether the leader is to hear of the rule. A proposal that asks for a person waits until its flood has lasted.
    pub(super) fn is_worth_reporting(&self, settings: &Standby) -> bool {
        let lasted = self.flooded_at - self.armed_at;
        match self.limit.as_ref().map(|limit| limit.origin) {
            // Sparse samples may have armed it below the capacity.
            Some(Origin::User | Origin::Automatic) => self.total > 0,
            Some(Origin::Unapproved) => true,
            // Another rule may yet describe the traffic.
            Some(Origin::Proposed) => lasted >= TUNING.report_delay_ms,
            None if self.is_proposed => settings.defences.is_empty() || lasted >= SECOND,
            None => !self.is_trial(),
        }
    }

    /// Returns a report if one is due.
    pub(super) fn take_report(&mut self, settings: &Standby, now: i64) -> Option<Report> {
        let is_due = self.reported_at.is_none_or(|at| now - at >= SECOND);
        if !is_due || !self.is_worth_reporting(settings) {
            return None;
        }
        let limit = self.limit.as_ref();
        self.reported_at = Some(now);
        self.final_reports += u32::from(self.ended.is_some());
        let ago = |at: i64| u32::try_from(now - at).unwrap_or(u32::MAX);
        Some(Report {
            protection: settings.protection.clone(),
            rule: self.rule,
            id: self.armed_at,
            armed_ms_ago: ago(self.armed_at),
            ended_ms_ago: self.ended.map(|(_, at)| ago(at)),
            is_lifted: self.ended.is_some_and(|(ending, _)| ending != Ending::Expired),
            rate: self.rate.scaled(f64::from(now - self.flooded_at < SECOND)),
            peak: self.peak.rate(),
            flood_ms_ago: Some([self.began, self.flooded_at].map(ago)),
            dropped: self.total,
            reactions: self.reactions,
            limit: limit.map(|limit| limit.rate),
            is_automatic: limit.is_some_and(|limit| limit.origin == Origin::Automatic),
            breakdown: limit.map(|limit| limit.breakdown.clone()).unwrap_or_default(),
            share: None,
            usual: limit.filter(|limit| limit.origin != Origin::User).map(|limit| limit.estimate.usual),
            evidence: self.evidence.clone(),
            is_proposed: self.is_proposed,
            banned: self.banned.iter().copied().collect(),
            spared: self.spared.iter().copied().collect(),
        })
    }
}
