//! Follows one armed rule: its flood, the senders that it must spare, and the moment to end it.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use sluice_plan::Standby;

use super::node::{Node, NodeSample, Treatment};
use super::propose::Proposal;
use super::report::Report;
use super::rule::{Rule, Traffic};
use super::trickle::Trickle;
use crate::detect::{CONTINUES, CapturedPacket, Interval, Meter, Rate, Regulars};
use crate::mine::{MAX_SPARED, Pattern, Reaction};

pub(super) const EVIDENCE: usize = 32;
/// A load balancer sees no reactions. Its challenge is wrong if it admits this many SYNs for each that it drops.
const ADMITTED_SHARE: f64 = 0.75;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Ending {
    /// The flood is over, a filter drops it, or the plan no longer allows the rule.
    Expired,
    /// The node wants the packets.
    Lifted,
}

pub(super) struct Armed {
    pub rule: Rule,
    pub spared: BTreeSet<IpAddr>,
    pattern: Pattern,
    armed_at: i64,
    flooded_at: i64,
    pub ended: Option<(Ending, i64)>,
    pub reported_at: Option<i64>,
    /// The reports that have been sent since the end.
    pub final_reports: u32,
    rests_on_rejections: bool,
    evidence: Arc<[CapturedPacket]>,
    /// The node's reactions before the rule, and the next one to stand in for that of a dropped packet.
    reactions: Vec<Reaction>,
    next_reaction: usize,
    dropped: Meter,
    dropped_by_filters: Meter,
    admitted: Meter,
    peak: Rate,
    total: u64,
    /// The load that it has dropped in this interval, and the packets that it has let through meanwhile.
    load: f64,
    trickled: Vec<NodeSample>,
    trickle: Trickle,
    regulars: Regulars,
}

impl Armed {
    pub fn new(proposal: Proposal, threshold: Rate, now: i64) -> Armed {
        let Proposal { rule, samples, spared, rests_on_rejections } = proposal;
        let reactions: Vec<Reaction> = samples.iter().map(|sample| sample.packet.reaction()).collect();
        let length =
            samples.iter().map(|sample| sample.captured.length).sum::<u32>() / samples.len().max(1) as u32;
        // The flood has at least the rate at which its packets reach the threshold.
        let least =
            threshold.packets_per_second.min(threshold.bits_per_second / 8.0 / f64::from(length.max(1)));
        Armed {
            rule,
            spared,
            pattern: rule.pattern(&[], reactions.iter().copied().collect()),
            armed_at: now,
            flooded_at: now,
            ended: None,
            reported_at: None,
            final_reports: 0,
            rests_on_rejections,
            evidence: samples.into_iter().take(EVIDENCE).map(|sample| sample.captured).collect(),
            reactions,
            next_reaction: 0,
            dropped: Meter::default(),
            dropped_by_filters: Meter::default(),
            admitted: Meter::default(),
            peak: Rate::of(least * CONTINUES, length),
            total: 0,
            load: 0.0,
            trickled: Vec::new(),
            trickle: Trickle::default(),
            regulars: Regulars::default(),
        }
    }

    pub fn with_peak(self, peak: Rate) -> Armed {
        Armed { peak, ..self }
    }

    /// Takes a matching sample of a flow that the node does not want yet.
    pub fn add(&mut self, sample: &NodeSample, threshold: Rate) {
        let (packets, length) = (f64::from(sample.rate), sample.captured.length);
        match sample.treatment {
            Treatment::OverCapacity if !self.rule.is_capacity() => {}
            Treatment::DroppedByStandby | Treatment::OverCapacity => {
                self.dropped.add(packets, length);
                self.regulars.add(&sample.packet, packets, false, &self.pattern);
                (self.total, self.load) =
                    (self.total + u64::from(sample.rate), self.load + sample.load(threshold));
            }
            Treatment::DroppedByMitigation | Treatment::Dropped => {
                self.dropped_by_filters.add(packets, length)
            }
            Treatment::Trickled => self.trickled.push(sample.clone()),
            Treatment::Passed | Treatment::Balanced | Treatment::Wanted => self.admitted.add(packets, length),
        }
    }

    /// Takes a sample that the rule has admitted, and that the node has then served.
    pub fn add_client(&mut self, sample: &NodeSample) {
        self.regulars.add(&sample.packet, sample.rate.into(), true, &self.pattern);
    }

    /// Ends an interval. Returns the reason to end the rule, if there is one.
    pub fn tick(
        &mut self,
        node: &impl Node,
        threshold: Rate,
        hold_down: i64,
        elapsed: i64,
        now: i64,
    ) -> Option<Ending> {
        let interval = Interval::of(elapsed);
        for meter in [&mut self.dropped, &mut self.dropped_by_filters, &mut self.admitted] {
            meter.tick(interval);
        }
        self.regulars.tick(interval.seconds);
        self.peak = self.peak.max(self.dropped.rate);
        // Between two pulses only clients meet the rule. That must not make it look wrong.
        let is_flooded = std::mem::take(&mut self.load) > CONTINUES * interval.seconds;
        for sample in self.trickled.drain(..).filter(|_| is_flooded) {
            self.trickle.add(&sample, now);
        }
        self.trickle.poll(node, now);
        let least = threshold.scaled(CONTINUES);
        if self.dropped.rate.exceeds(least) {
            self.flooded_at = now;
        }
        let is_taken_over = self.dropped_by_filters.rate.exceeds(least.max(self.dropped.rate.scaled(4.0)));
        if self.is_wrong(is_flooded && self.flooded_at == now) {
            Some(Ending::Lifted)
        } else {
            (is_taken_over || now - self.flooded_at > hold_down).then_some(Ending::Expired)
        }
    }

    fn is_wrong(&self, is_flooded: bool) -> bool {
        let is_blind = self.trickle.is_empty() && matches!(self.rule.traffic, Traffic::Syns { .. });
        let admits_most =
            self.admitted.rate.packets_per_second > ADMITTED_SHARE * self.dropped.rate.packets_per_second;
        self.trickle.is_taken_up()
            || (self.rests_on_rejections && self.trickle.is_never_rejected())
            || (is_blind && is_flooded && admits_most)
    }

    /// Spares the real senders that it has held back. A capacity is meant to hold them back.
    pub fn spare_regulars(&mut self) {
        if self.rule.is_capacity() {
            return;
        }
        let found = self.regulars.found(self.dropped.rate.packets_per_second);
        let new: Vec<IpAddr> = found.into_iter().filter(|source| !self.spared.contains(source)).collect();
        self.spared.extend(new.into_iter().take(MAX_SPARED - self.spared.len()));
    }

    pub fn end(&mut self, ending: Ending, now: i64) {
        (self.ended, self.reported_at, self.regulars) = (Some((ending, now)), None, Regulars::default());
    }

    /// Returns the reactions from before the rule, one after another.
    pub fn assumed_reaction(&mut self) -> Reaction {
        self.next_reaction += 1;
        self.reactions.get(self.next_reaction % self.reactions.len().max(1)).copied().unwrap_or_default()
    }

    pub fn report(&self, settings: &Standby, now: i64) -> Report {
        let ago = |at: i64| u32::try_from(now - at).unwrap_or(u32::MAX);
        Report {
            protection: settings.protection.clone(),
            rule: self.rule,
            id: self.armed_at,
            armed_ms_ago: ago(self.armed_at),
            ended_ms_ago: self.ended.map(|(_, at)| ago(at)),
            is_lifted: self.ended.is_some_and(|(ending, _)| ending == Ending::Lifted),
            peak: self.peak,
            dropped: self.total,
            reactions: self.reactions.iter().copied().collect(),
            limit: self.rule.limit(settings),
            usual: None,
            evidence: self.evidence.clone(),
        }
    }
}
