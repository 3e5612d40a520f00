//! The standby defences of one XdpProtection on one node.

mod judge;
mod propose;

use std::collections::BTreeSet;
use std::net::IpAddr;

use sluice_plan::Standby;

use super::armed::{Armed, Ending};
use super::defences::Defences;
use super::excess::Excesses;
use super::knowledge::Knowledge;
use super::limits::{Limits, MAX_LIMITS, Origin};
use super::node::{Node, NodeSample};
use super::report::Report;
use super::signs::{Sign, Warning};
use super::waiting::{SECOND, Wait, Waiting};
use crate::tuning::TUNING;

/// The defences of one protection, besides its limits. As many ended ones wait for their reports.
const MAX_RULES: usize = 32;
/// An ended rule is reported this often, because nothing confirms a report.
const FINAL_REPORTS: u32 = 30;

#[derive(Default)]
pub struct Guard {
    known: Knowledge,
    waiting: Waiting,
    excesses: Excesses,
    armed: Vec<Armed>,
    ended: Vec<Armed>,
    limits: Limits,
    defences: Defences,
    /// When the node last got a new mitigation.
    mitigation_at: Option<i64>,
    tidied_at: i64,
    has_changed: bool,
}

impl Guard {
    /// Keeps what it has learned, and ends the rules that the settings do not allow.
    pub fn configure(&mut self, settings: &Standby, now: i64) {
        self.known.settings.clone_from(settings);
        self.known.targets.targets.clone_from(&settings.targets);
        self.limits.configure(settings);
        let mut endings = Vec::new();
        for armed in &mut self.armed {
            let stays = self.known.allows(&armed.rule)
                && armed.limit.as_mut().is_none_or(|limit| limit.adapt(&armed.rule, settings));
            if stays {
                armed.is_proposed = !is_enforced(armed, &self.known);
            }
            endings.push((!stays).then_some(Ending::Expired));
        }
        self.end(endings, now);
    }

    pub fn settings(&self) -> &Standby {
        &self.known.settings
    }

    /// Takes the samples of the last `elapsed`. Call it about every 50 ms. Returns true if the data plane needs the rules again,
    /// which it does every second while there are any.
    pub fn tick<'a>(
        &mut self,
        samples: impl Iterator<Item = &'a NodeSample>,
        node: &dyn Node,
        elapsed: i64,
        now: i64,
    ) -> bool {
        self.waiting.begin(elapsed, now);
        self.limits.begin(elapsed, now);
        let samples = Vec::from_iter(samples);
        let threshold = self.known.settings.packets_per_second;
        let spares_more =
            self.defences.syn_challenge.find_shared_sources(&samples, threshold, node, elapsed, now);
        self.has_changed |= spares_more && !self.armed.is_empty();
        for sample in samples {
            self.receive(sample, node, now);
        }
        self.follow_rules(node, elapsed, now);
        for wait in Wait::ALL {
            let mut covered = 0;
            while let Some(batch) = self.waiting.next_due(wait, now) {
                covered += batch.elapsed;
                for waiter in batch.waiters {
                    self.judge(waiter, wait, batch.read_at, node, now);
                }
            }
            self.arm_tripped(wait, covered, elapsed, node, now);
        }
        self.arm_limits(elapsed, now);
        if now - self.tidied_at >= SECOND {
            self.tidy(node, now);
        }
        std::mem::take(&mut self.has_changed)
    }

    /// Call it while the node gets a new mitigation, which may drop the flood that the waiting samples show.
    pub fn note_new_mitigation(&mut self, now: i64) {
        self.mitigation_at = Some(now);
    }

    /// Yields the rules for the data plane.
    pub fn rules(&self) -> impl Iterator<Item = &Armed> {
        self.armed.iter().filter(|armed| !armed.is_proposed)
    }

    /// Returns the UDP ports that a rule for closed ports leaves out.
    pub fn open_ports(&self) -> &BTreeSet<u16> {
        &self.defences.no_receiver.open_ports
    }

    /// Yields the sources that every challenge spares.
    pub fn shared_sources(&self) -> impl Iterator<Item = IpAddr> {
        self.defences.syn_challenge.shared_sources()
    }

    /// Returns up to `limit` reports that are due. Call it only while the leader is reachable.
    pub fn take_reports(&mut self, limit: usize, now: i64) -> Vec<Report> {
        let mut rules = Vec::from_iter(self.ended.iter_mut().chain(&mut self.armed));
        rules.sort_by_key(|armed| armed.reported_at);
        let due = rules.into_iter().filter_map(|armed| armed.take_report(&self.known.settings, now));
        let reports = Vec::from_iter(due.take(limit));
        self.ended.retain(|armed| armed.final_reports < FINAL_REPORTS);
        reports
    }

    /// Yields the reasons why recent floods had no defence, and why a defence may drop clients.
    pub fn warnings(&self) -> impl Iterator<Item = Warning> {
        self.known.signs.warnings().chain(self.armed.iter().filter_map(|armed| armed.warning))
    }

    fn follow_rules(&mut self, node: &dyn Node, elapsed: i64, now: i64) {
        let hold_down = i64::try_from(self.known.settings.hold_down_ms).unwrap_or(i64::MAX);
        let settings_of = |armed: &Armed| {
            (armed.has_trickle, armed.truncated, armed.passed_lengths.clone(), armed.passes_stubs)
        };
        let mut endings = Vec::new();
        for armed in &mut self.armed {
            let before = settings_of(armed);
            let own_ending = armed.tick(node, hold_down, elapsed, now);
            self.has_changed |= settings_of(armed) != before;
            let defence = self.defences.against(armed.rule.traffic);
            let ending = defence.and_then(|defence| defence.check(armed, &mut self.known, node, now));
            endings.push(ending.or(own_ending));
        }
        self.end(endings, now);
    }

    /// Arms or proposes a rule, or renews its proposal. Returns false if it does none of that.
    fn arm(&mut self, mut armed: Armed, now: i64) -> bool {
        let rule = armed.rule;
        if let Some(known) = self.armed.iter_mut().find(|armed| armed.rule == rule) {
            self.has_changed |= !known.is_proposed && !armed.banned.is_subset(&known.banned);
            known.renew(armed, now);
            known.is_proposed = !is_enforced(known, &self.known);
            return known.is_proposed || !known.banned.is_empty();
        }
        let alike = self.armed.iter().filter(|armed| armed.rule.is_capacity() == rule.is_capacity());
        let room = if rule.is_capacity() { MAX_LIMITS } else { MAX_RULES };
        if !self.known.allows(&rule) || alike.count() >= room {
            return false;
        }
        armed.threshold = self.known.threshold_of(&rule);
        armed.is_proposed = !is_enforced(&armed, &self.known);
        armed.regulars_per_second =
            self.limits.allowance_of_regulars(&rule.new_flows(), &self.known.settings);
        self.armed.push(armed);
        self.has_changed = true;
        true
    }

    fn arm_limits(&mut self, elapsed: i64, now: i64) {
        for armed in self.limits.tick(&mut self.armed, &self.known.settings, elapsed, now) {
            let is_guess = armed
                .limit
                .as_ref()
                .is_some_and(|limit| matches!(limit.origin, Origin::Automatic | Origin::Proposed));
            let is_truncated = self.armed.iter().any(|other| {
                other.truncated.is_some()
                    && !other.is_trial()
                    && other.rule.new_flows() == armed.rule.new_flows()
            });
            // The truncation has shown that the surge is forged, and needs no guess at a capacity.
            if !(is_guess && is_truncated) {
                self.arm(armed, now);
            }
        }
    }

    fn find_open_ports(&mut self, node: &dyn Node, now: i64) {
        let endings = self.defences.no_receiver.update(&self.armed, &self.known, node);
        self.end(endings, now);
    }

    /// `endings` is empty, or has one element for each armed rule.
    fn end(&mut self, endings: Vec<Option<Ending>>, now: i64) {
        for (mut armed, ending) in std::mem::take(&mut self.armed)
            .into_iter()
            .zip(endings.into_iter().chain(std::iter::repeat(None)))
        {
            let Some(ending) = ending else {
                self.armed.push(armed);
                continue;
            };
            self.has_changed = true;
            if armed.is_trial() {
                self.known.signs.confirm(Sign::NeedsNoTruncation(armed.rule.target.addr()), now);
                continue;
            }
            if ending == Ending::Lifted {
                self.known.mistakes.insert(armed.rule, now);
            }
            armed.end(ending, now);
            if !armed.is_doubt() && armed.is_worth_reporting(&self.known.settings) {
                self.ended.push(armed);
            }
        }
        self.ended.drain(..self.ended.len().saturating_sub(MAX_RULES));
    }

    fn tidy(&mut self, node: &dyn Node, now: i64) {
        self.tidied_at = now;
        self.known.signs.expire(now);
        self.known.senders.expire(now);
        for defence in self.defences.all() {
            defence.tidy(&mut self.known, node, now);
        }
        self.excesses.forget_idle(now);
        self.known.mistakes.retain(|_, at| now - *at < TUNING.probation_ms);
        self.find_open_ports(node, now);
        self.armed.iter_mut().for_each(Armed::spare_regulars);
        self.has_changed |= !self.armed.is_empty();
    }
}

fn is_enforced(armed: &Armed, known: &Knowledge) -> bool {
    match &armed.limit {
        Some(limit) => limit.is_enforced(),
        None => known.enforces(&armed.rule),
    }
}
