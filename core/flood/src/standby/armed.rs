//! Follows one armed rule: its flood, the senders that it must spare, and the moment to end it.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::ops::Range;
use std::sync::Arc;

use sluice_plan::Standby;

use super::node::{Node, NodeSample, Treatment};
use super::report::Report;
use super::retry_test::RetryTest;
use super::rule::{Rule, Traffic};
use super::trickle::Trickle;
use super::truncation::{Objection, Truncated, Truncation};
use crate::detect::{CapturedPacket, Interval, Meter, Peak, Rate, Regulars};
use crate::mine::{MAX_SPARED, Packet, Pattern, Reaction, ReactionCounts};
use crate::tuning::TUNING;

const EVIDENCE: usize = 32;
/// The interval of reports and of other work that need not be prompt.
pub(super) const SECOND: i64 = 1_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Ending {
    /// The flood is over, a filter drops it, or the plan no longer allows the rule.
    Expired,
    /// The node wants the packets.
    Lifted,
    /// Resolvers cannot come back over TCP.
    Blocked,
}

#[derive(Clone)]
pub(super) struct Proposal {
    pub rule: Rule,
    /// Each has the node's reaction.
    pub samples: Vec<NodeSample>,
    /// When the flood began.
    pub began: i64,
    pub rate: Rate,
    /// The one-way senders and the busy clients to spare.
    pub spared: [BTreeSet<IpAddr>; 2],
    pub banned: BTreeSet<IpAddr>,
    /// Only the node's rejections show that there is no receiver.
    pub rests_on_rejections: bool,
    pub truncation: Option<Truncation>,
}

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
    /// The packets that have passed for their length, and that the node has ignored.
    leaked: Meter,
    retry_test: RetryTest,
    truncation: Option<Truncation>,
    /// The data plane does not get the rule, because the mode forbids it.
    pub(super) is_proposed: bool,
    /// The leader may have lowered it.
    threshold: Rate,
    pattern: Pattern,
    armed_at: i64,
    pub(super) flooded_at: i64,
    ended: Option<(Ending, i64)>,
    pub(super) reported_at: Option<i64>,
    /// The reports that have been sent since the end.
    pub(super) final_reports: u32,
    rests_on_rejections: bool,
    evidence: Arc<[CapturedPacket]>,
    /// The node's reactions before the rule.
    reactions: ReactionCounts,
    dropped: Meter,
    dropped_by_filters: Meter,
    admitted: Meter,
    peak: Peak,
    /// The flood's packets and bits for the next reading of the peak, and the time that they cover.
    window: (Rate, i64),
    total: u64,
    /// The samples that it has dropped in this interval, and those that it has let through meanwhile.
    tested: Vec<NodeSample>,
    trickled: Vec<NodeSample>,
    trickle: Trickle,
    regulars: Regulars,
    /// The spared sources that are clients, and the load that the node has ignored from each in this second.
    busy: BTreeSet<IpAddr>,
    forged: BTreeMap<IpAddr, f64>,
}

impl Armed {
    pub(super) fn new(proposal: Proposal, threshold: Rate, is_proposed: bool, now: i64) -> Armed {
        let Proposal {
            rule,
            samples,
            spared: [one_way, busy],
            banned,
            rests_on_rejections,
            began,
            rate,
            truncation,
        } = proposal;
        let reactions = samples.iter().map(|sample| sample.packet.reaction()).collect();
        Armed {
            rule,
            spared: one_way.into_iter().chain(busy.clone()).take(MAX_SPARED).collect(),
            busy,
            forged: BTreeMap::new(),
            banned,
            began,
            regulars_per_second: 0,
            passed_lengths: 0..0,
            leaked: Meter::default(),
            retry_test: RetryTest::default(),
            truncation,
            is_proposed,
            threshold,
            pattern: rule.pattern(Vec::new(), &[], reactions),
            armed_at: now,
            flooded_at: now,
            ended: None,
            reported_at: None,
            final_reports: 0,
            rests_on_rejections,
            evidence: samples.into_iter().take(EVIDENCE).map(|sample| sample.captured).collect(),
            reactions,
            dropped: Meter::default(),
            dropped_by_filters: Meter::default(),
            admitted: Meter::default(),
            peak: Peak::estimated(rate),
            window: Default::default(),
            total: 0,
            tested: Vec::new(),
            trickled: Vec::new(),
            trickle: Trickle::default(),
            regulars: Regulars::default(),
        }
    }

    /// Notes that its flood has exceeded the threshold again.
    pub(super) fn renew(&mut self, rate: Rate, now: i64) {
        self.flooded_at = now;
        // An armed rule measures its flood itself.
        if self.is_proposed {
            self.peak.add(rate);
        }
    }

    /// Whether the data plane tests the packet, if its flow is unknown.
    pub fn matches(&self, packet: &Packet) -> bool {
        !self.is_proposed
            && !self.is_trial()
            && self.rule.matches(packet)
            && (self.banned.is_empty() || self.banned.contains(&packet.source()))
    }

    pub fn has_trickle(&self) -> bool {
        self.truncation.is_none() && !self.retry_test.is_closed
    }

    pub fn truncated(&self) -> Option<Truncated> {
        Some(self.truncation.as_ref()?.truncated)
    }

    /// Whether the SYNs to the same port need a challenge too.
    pub fn needs_challenge(&self) -> bool {
        self.truncation.as_ref().is_some_and(|truncation| truncation.needs_challenge)
    }

    pub(super) fn is_unanswered(&self) -> bool {
        self.truncation.as_ref().is_some_and(|truncation| truncation.is_unanswered)
    }

    pub fn is_trial(&self) -> bool {
        self.truncation.as_ref().is_some_and(Truncation::is_trial)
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
                self.regulars.add(&sample.packet, packets, false, &self.pattern);
                self.total += u64::from(sample.rate);
                self.tested.push(sample.clone());
            }
            Treatment::DroppedByMitigation | Treatment::Dropped => {
                self.dropped_by_filters.add(packets, length)
            }
            Treatment::Trickled => self.trickled.push(sample.clone()),
            Treatment::Passed | Treatment::Balanced | Treatment::Wanted => self.admitted.add(packets, length),
        }
    }

    /// Takes a sample that the rule has admitted, once the node has reacted to it.
    pub(super) fn add_admitted(&mut self, sample: &NodeSample, is_served: bool) {
        let source = sample.packet.source();
        if is_served {
            self.regulars.add(&sample.packet, sample.rate.into(), true, &self.pattern);
        } else if self.passed_lengths.contains(&sample.packet.length) {
            self.leaked.add(sample.rate.into(), sample.captured.length);
        } else if self.busy.contains(&source) && sample.packet.reaction() != Reaction::Unknown {
            *self.forged.entry(source).or_default() += sample.load(self.threshold);
        }
    }

    /// Ends an interval. Returns the reason to end the rule, if there is one.
    pub(super) fn tick(
        &mut self,
        node: &impl Node,
        hold_down: i64,
        elapsed: i64,
        now: i64,
    ) -> Option<Ending> {
        let interval = Interval::of(elapsed);
        for meter in [&mut self.dropped, &mut self.dropped_by_filters, &mut self.admitted, &mut self.leaked] {
            meter.tick(interval);
        }
        self.regulars.tick(interval.seconds);
        self.window.1 += elapsed;
        if self.window.1 >= SECOND / 4 && !self.is_proposed {
            let (volume, covered) = std::mem::take(&mut self.window);
            self.peak.add(volume.scaled(1e3 / covered as f64));
        }
        let tested = std::mem::take(&mut self.tested);
        let load: f64 = tested.iter().map(|sample| sample.load(self.threshold)).sum();
        let is_flooded = load > TUNING.continues * interval.seconds;
        if let Some(ending) = self.follow_senders(&tested, is_flooded, node, now) {
            return Some(ending);
        }
        let tolerated = self.dropped.rate.max(self.threshold).scaled(TUNING.passed_by_length);
        if self.leaked.rate.packets_per_second > tolerated.packets_per_second {
            self.passed_lengths = 0..0;
        }
        let least = self.threshold.scaled(TUNING.continues);
        if self.is_trial() || (is_flooded && self.dropped.rate.exceeds(least)) {
            self.flooded_at = now;
        }
        let is_taken_over = self.dropped_by_filters.rate.exceeds(least.max(self.dropped.rate.scaled(4.0)));
        if self.is_wrong(self.flooded_at == now) {
            Some(Ending::Lifted)
        } else {
            (is_taken_over || now - self.flooded_at > hold_down).then_some(Ending::Expired)
        }
    }

    /// Follows some of the senders that met the rule in this interval. Between two pulses only clients do, so those do not count.
    fn follow_senders(
        &mut self,
        tested: &[NodeSample],
        is_flooded: bool,
        node: &impl Node,
        now: i64,
    ) -> Option<Ending> {
        let trickled = std::mem::take(&mut self.trickled);
        if let Some(truncation) = &mut self.truncation {
            let objection = truncation.tick(tested, self.rule.target.addr(), is_flooded, node, now)?;
            return Some(match objection {
                Objection::Crowd => Ending::Lifted,
                Objection::OnlyClientsRemain => Ending::Expired,
                Objection::TcpIsBlocked => Ending::Blocked,
            });
        }
        let followed = if let Traffic::Junk { .. } = self.rule.traffic {
            trickled.iter().for_each(|sample| self.retry_test.add(sample, is_flooded, now));
            self.retry_test.poll(node, now);
            // The node takes up the flow of a dropped packet only if its sender retries.
            &tested[..tested.len().min(3)]
        } else {
            &trickled
        };
        for sample in followed.iter().filter(|_| is_flooded) {
            self.trickle.add(sample, self.reactions.typical() == Reaction::Answered, now);
        }
        self.trickle.poll(node, now);
        self.retry_test.is_taken_up().then_some(Ending::Lifted)
    }

    fn is_wrong(&self, is_flooded: bool) -> bool {
        let is_blind = self.trickle.is_empty() && matches!(self.rule.traffic, Traffic::Syns { .. });
        let admits_most =
            self.admitted.rate.packets_per_second > TUNING.taken_up * self.dropped.rate.packets_per_second;
        self.trickle.is_taken_up()
            || (self.rests_on_rejections && self.trickle.is_never_rejected())
            || (is_blind && is_flooded && admits_most)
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

    /// Returns a report if one is due. A proposed defence needs a flood of at least a second, because it asks for a person.
    pub(super) fn take_report(&mut self, settings: &Standby, now: i64) -> Option<Report> {
        let is_brief =
            self.is_proposed && !self.rule.is_capacity() && self.flooded_at - self.armed_at < SECOND;
        (!is_brief && !self.is_trial() && self.reported_at.is_none_or(|at| now - at >= SECOND))
            .then_some(())?;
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
            peak: self.peak.rate(),
            flood_ms_ago: Some([self.began, self.flooded_at].map(ago)),
            dropped: self.total,
            reactions: self.reactions,
            limit: self.rule.limit(settings),
            usual: None,
            evidence: self.evidence.clone(),
            is_proposed: self.is_proposed,
            banned: self.banned.iter().copied().collect(),
            spared: self.spared.iter().copied().collect(),
        })
    }
}
