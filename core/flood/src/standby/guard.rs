//! The standby defences of one XdpProtection on one node.

mod judge;
mod propose;

use std::collections::BTreeSet;
use std::net::IpAddr;

use sluice_plan::Standby;

use super::armed::{Armed, ArmedKind, Ending};
use super::connections::{Connections, Verdict};
use super::defences::Defences;
use super::excess::Excesses;
use super::knowledge::Knowledge;
use super::limit::Origin;
use super::limits::{Limits, MAX_LIMITS};
use super::load::LoadReport;
use super::node::{Connection, Node, NodeSample};
use super::report::Report;
use super::signs::{Sign, Warning};
use super::waiting::{SECOND, Wait, Waiting};
use crate::tuning::TUNING;

/// The number of defences that one protection can have, besides its limits. As many ended ones wait for their reports.
const MAX_RULES: usize = 32;
/// An ended rule is reported this many times, because nothing confirms a report.
const FINAL_REPORTS: u32 = 30;

#[derive(Default)]
pub struct Guard {
    knowledge: Knowledge,
    waiting: Waiting,
    excesses: Excesses,
    armed: Vec<Armed>,
    ended: Vec<Armed>,
    limits: Limits,
    connections: Connections,
    /// The connections that the node must reset.
    excess_connections: Vec<Connection>,
    defences: Defences,
    /// When the node last got a new mitigation.
    mitigation_at: Option<i64>,
    tidied_at: i64,
    has_changed: bool,
}

impl Guard {
    /// Keeps what it has learned, and ends the rules that the settings do not allow.
    pub fn configure(&mut self, settings: &Standby, now: i64) {
        self.knowledge.settings.clone_from(settings);
        self.knowledge.targets.targets.clone_from(&settings.targets);
        self.limits.configure(settings);
        let mut endings = Vec::new();
        for armed in &mut self.armed {
            let mut stays = self.knowledge.allows(&armed.rule);
            if stays && let ArmedKind::Limit(limit) = &mut armed.kind {
                stays = limit.adapt(&armed.rule, settings);
            }
            if stays {
                armed.is_proposed = !is_enforced(armed, &self.knowledge);
            }
            endings.push((!stays).then_some(Ending::Expired));
        }
        self.end(endings, now);
    }

    pub fn settings(&self) -> &Standby {
        &self.knowledge.settings
    }

    /// Takes the samples of the last `elapsed_ms`. Call it about every 50 ms. Returns true if the data plane needs the rules again,
    /// which it does every second while there are any.
    pub fn tick<'a>(
        &mut self,
        samples: impl Iterator<Item = &'a NodeSample>,
        node: &dyn Node,
        elapsed_ms: i64,
        now: i64,
    ) -> bool {
        self.waiting.begin(elapsed_ms, now);
        self.limits.begin(elapsed_ms, now);
        let samples = Vec::from_iter(samples);
        let threshold = self.knowledge.settings.packets_per_second;
        let spares_more =
            self.defences.syn_challenge.find_shared_sources(&samples, threshold, node, elapsed_ms, now);
        self.has_changed |= spares_more && !self.armed.is_empty();
        for sample in samples {
            self.receive(sample, node, now);
        }
        self.follow_rules(node, elapsed_ms, now);
        for wait in Wait::ALL {
            let covered_ms = self.judge_due(wait, node, now);
            self.arm_tripped(wait, covered_ms, elapsed_ms, node, now);
        }
        self.arm_limits(elapsed_ms, now);
        for verdict in self.connections.tick(&self.knowledge, node, now) {
            self.limit_connections(verdict, now);
        }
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

    /// Returns the connections beyond their source's limit. Reset them once the data plane has the rules.
    pub fn take_excess_connections(&mut self) -> Vec<Connection> {
        std::mem::take(&mut self.excess_connections)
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
        let due = rules.into_iter().filter_map(|armed| armed.take_report(&self.knowledge.settings, now));
        let reports = Vec::from_iter(due.take(limit));
        self.ended.retain(|armed| armed.final_reports < FINAL_REPORTS);
        reports
    }

    /// Returns the rates of the services, if a report on them is due.
    pub fn take_load_report(&mut self, now: i64) -> Option<LoadReport> {
        self.limits.take_load_report(&self.knowledge.settings, now)
    }

    /// Yields the reasons why recent floods had no defence, and why a defence may drop clients.
    pub fn warnings(&self) -> impl Iterator<Item = Warning> {
        self.knowledge
            .signs
            .warnings()
            .chain(self.armed.iter().filter_map(|armed| armed.kind.truncation()?.warning))
    }

    /// Judges the samples whose wait is over. Returns the time in which they arrived.
    fn judge_due(&mut self, wait: Wait, node: &dyn Node, now: i64) -> i64 {
        let mut covered_ms = 0;
        while let Some(batch) = self.waiting.next_due(wait, now) {
            covered_ms += batch.elapsed_ms;
            for waiter in batch.waiters {
                self.judge(waiter, wait, batch.read_at, node, now);
            }
        }
        covered_ms
    }

    fn follow_rules(&mut self, node: &dyn Node, elapsed_ms: i64, now: i64) {
        let hold_down_ms = i64::try_from(self.knowledge.settings.hold_down_ms).unwrap_or(i64::MAX);
        let data_plane_settings = |armed: &Armed| {
            (
                armed.has_trickle,
                armed.kind.truncated(),
                armed.kind.passed_lengths(),
                armed.kind.passes_stubs(),
            )
        };
        let mut endings = Vec::new();
        for armed in &mut self.armed {
            let before = data_plane_settings(armed);
            let own_ending = armed.tick(node, hold_down_ms, elapsed_ms, now);
            self.has_changed |= data_plane_settings(armed) != before;
            let defence = self.defences.against(armed.rule.traffic);
            let ending = defence.and_then(|defence| defence.check(armed, &mut self.knowledge, node, now));
            endings.push(ending.or(own_ending));
        }
        self.end(endings, now);
    }

    /// Arms or proposes a rule, or renews its proposal. Returns false if it does none of that.
    fn arm(&mut self, mut armed: Armed, now: i64) -> bool {
        let rule = armed.rule;
        if let Some(existing) = self.armed.iter_mut().find(|existing| existing.rule == rule) {
            let bans_more = !armed.kind.banned().is_subset(existing.kind.banned());
            self.has_changed |= !existing.is_proposed && bans_more;
            existing.renew(armed, now);
            existing.is_proposed = !is_enforced(existing, &self.knowledge);
            return existing.is_proposed || !existing.kind.banned().is_empty();
        }
        let alike = self.armed.iter().filter(|armed| armed.rule.is_capacity() == rule.is_capacity());
        let room = if rule.is_capacity() { MAX_LIMITS } else { MAX_RULES };
        if !self.knowledge.allows(&rule) || alike.count() >= room {
            return false;
        }
        armed.threshold = self.knowledge.threshold_of(&rule);
        armed.is_proposed = !is_enforced(&armed, &self.knowledge);
        armed.regulars_per_second =
            self.limits.allowance_of_regulars(&rule.new_flows(), &self.knowledge.settings);
        self.armed.push(armed);
        self.has_changed = true;
        true
    }

    fn arm_limits(&mut self, elapsed_ms: i64, now: i64) {
        let needs = self.limits.tick(&mut self.armed, &self.knowledge.settings, elapsed_ms, now);
        self.has_changed |= needs.has_new_allowances;
        for armed in needs.rules {
            let is_guess = armed
                .kind
                .limit()
                .is_some_and(|limit| matches!(limit.origin, Origin::Automatic | Origin::Proposed));
            let is_truncated = self.armed.iter().any(|other| {
                other.kind.truncated().is_some()
                    && !other.is_trial()
                    && other.rule.new_flows() == armed.rule.new_flows()
            });
            // The truncation has shown that the surge is forged, and needs no guess at a capacity.
            if !(is_guess && is_truncated) {
                self.arm(armed, now);
            }
        }
    }

    /// Lists the sources that are at their limit in the service's rule, which it arms if necessary.
    fn limit_connections(&mut self, Verdict { proposal, full, excess }: Verdict, now: i64) {
        if !full.is_empty() {
            let mut armed = Armed::new(&proposal, now).ended_by(|_, _| None);
            armed.has_trickle = false;
            armed.kind = ArmedKind::Ban(BTreeSet::new());
            self.arm(armed, now);
        }
        let Some(armed) = self.armed.iter_mut().find(|armed| armed.rule == proposal.rule) else { return };
        self.has_changed |= *armed.kind.banned() != full;
        armed.kind = ArmedKind::Ban(full);
        if !armed.is_proposed {
            armed.count_resets(excess.len());
            self.excess_connections.extend(excess);
        }
    }

    fn find_open_ports(&mut self, node: &dyn Node, now: i64) {
        let endings = self.defences.no_receiver.update(&self.armed, &self.knowledge, node);
        self.end(endings, now);
    }

    /// Ends each armed rule that has an ending. `endings` is empty, or has one element for each armed rule.
    fn end(&mut self, endings: Vec<Option<Ending>>, now: i64) {
        let mut endings = endings.into_iter();
        for armed in std::mem::take(&mut self.armed) {
            match endings.next().flatten() {
                Some(ending) => self.end_rule(armed, ending, now),
                None => self.armed.push(armed),
            }
        }
        self.ended.drain(..self.ended.len().saturating_sub(MAX_RULES));
    }

    fn end_rule(&mut self, mut armed: Armed, ending: Ending, now: i64) {
        self.has_changed = true;
        // A trial that ends has not found a flood, so the leader gets no report.
        if armed.is_trial() {
            self.knowledge.signs.confirm(Sign::NeedsNoTruncation(armed.rule.target.addr()), now);
            return;
        }
        if ending == Ending::Lifted {
            self.knowledge.mistakes.insert(armed.rule, now);
        }
        armed.end(ending, now);
        if !armed.is_doubt() && armed.is_worth_reporting(&self.knowledge.settings) {
            self.ended.push(armed);
        }
    }

    fn tidy(&mut self, node: &dyn Node, now: i64) {
        self.tidied_at = now;
        self.knowledge.signs.expire(now);
        self.knowledge.senders.expire(now);
        for defence in self.defences.all() {
            defence.tidy(&mut self.knowledge, node, now);
        }
        self.excesses.forget_idle(now);
        self.excesses.end_exemptions(&self.knowledge.senders);
        self.knowledge.mistakes.retain(|_, lifted_at| now - *lifted_at < TUNING.probation_ms);
        self.find_open_ports(node, now);
        for armed in &mut self.armed {
            armed.update_spared(&self.knowledge.senders);
        }
        self.has_changed |= !self.armed.is_empty();
    }
}

fn is_enforced(armed: &Armed, knowledge: &Knowledge) -> bool {
    match armed.kind.limit() {
        Some(limit) => limit.is_enforced(),
        None => knowledge.enforces(&armed.rule),
    }
}
