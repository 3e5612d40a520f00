//! Follows one load of one service, and decides when it needs its limit.

use std::collections::VecDeque;

use sluice_plan::{Load, Standby};

use super::clients::{Clients, Sighting};
use super::starvation::Starvation;
use super::usual::Usual;
use super::window::{Overload, WINDOW_MS, Window};
use crate::detect::MAX_EVIDENCE;
use crate::standby::armed::{Armed, ArmedKind};
use crate::standby::limit::{Breakdown, Estimate, HEADROOM, Limit, Planned, source_of};
use crate::standby::load::ServiceLoad;
use crate::standby::node::NodeSample;
use crate::standby::proposal::Proposal;
use crate::standby::rule::Rule;
use crate::standby::waiting::SECOND;
use crate::tuning::TUNING;

/// A limit waits this long for a possible overload to become certain. The data plane counts exactly, so it may then arm in vain.
const UNCERTAIN_WAIT_MS: i64 = 300;
/// Any excess over the limit is an overload after this time.
const LASTING_MS: i64 = 2_000;
/// Ranks apply while new sources ask for this share of the limit.
const CROWDED_SHARE: f64 = 0.75;
/// Samples are kept as evidence from this share of the limit on.
const EVIDENCE_SHARE: f64 = 0.5;

pub struct Service {
    pub planned: Planned,
    pub usual: Usual,
    pub used_at: i64,
    pub starvation: Starvation,
    window: Window,
    clients: Clients,
    /// The last samples, kept only while the load is near its limit.
    evidence: VecDeque<NodeSample>,
    age_ms: i64,
    /// Since when the window has been overloaded without a pause.
    overloaded_since: Option<i64>,
    /// Since when the window has had more than the limit would pass.
    above_limit_since: Option<i64>,
    /// When the node last asked for a limit, or the limit last dropped a packet.
    doubted_at: Option<i64>,
    /// The work that reads the whole window is done once per second.
    examined_at: Option<i64>,
}

impl Service {
    pub fn new(planned: Planned, usual: Usual) -> Service {
        Service {
            planned,
            usual,
            starvation: Starvation::default(),
            window: Window::default(),
            clients: Clients::default(),
            evidence: VecDeque::new(),
            age_ms: 0,
            used_at: 0,
            overloaded_since: None,
            above_limit_since: None,
            doubted_at: None,
            examined_at: None,
        }
    }

    pub fn add(&mut self, sample: &NodeSample, settings: &Standby, counted_at: i64, arrived: i64) {
        self.window.add(sample, counted_at, arrived);
        let sighting =
            Sighting { source: source_of(sample.packet.source()), packets: sample.rate, at: counted_at };
        self.clients.add(sighting, self.total_rate(settings));
        let lowest_rate = self.source_rate().unwrap_or_else(|| self.total_rate(settings));
        if self.window.packets_per_second() < lowest_rate * EVIDENCE_SHARE {
            self.evidence = VecDeque::new();
            return;
        }
        self.evidence.push_back(sample.clone());
        if self.evidence.len() > MAX_EVIDENCE / 2 {
            self.evidence.pop_front();
        }
    }

    pub fn load(&self, rule: Rule, settings: &Standby) -> ServiceLoad {
        ServiceLoad {
            rule,
            current: self.window.packets_per_second().round() as u32,
            usual: self.usual.estimate(settings).usual.packets_per_second.round() as u32,
            highest: self.clients.highest_rate(),
            share: None,
        }
    }

    pub fn is_idle(&self, now: i64) -> bool {
        now - self.used_at > TUNING.baseline_ms
    }

    /// Ends an interval in which the service had no limit. Returns the rule that it needs.
    pub fn watch(&mut self, rule: Rule, settings: &Standby, elapsed_ms: i64, now: i64) -> Option<Armed> {
        let learns = true;
        self.advance(learns, settings, elapsed_ms, now);
        if self.planned == Planned::Nothing
            && let Some(per_second) = self.starvation.safe_rate()
        {
            return self.limit_against_starvation(rule, per_second, settings, now);
        }
        let total_overload = self.window.overload(self.total_rate(settings)).max(self.lasting_overload(now));
        let source_overload = self.source_rate().map(|rate| self.window.overload_by_one_source(rate));
        let overload = total_overload.max(source_overload.unwrap_or(Overload::None));
        if overload == Overload::None {
            self.overloaded_since = None;
            return None;
        }
        let overloaded_since = *self.overloaded_since.get_or_insert(now);
        let has_waited =
            self.planned.enforced_rate().is_some() && now - overloaded_since >= UNCERTAIN_WAIT_MS;
        let is_justified = overload == Overload::Certain || has_waited;
        if !is_justified || !self.is_examination_due(now) {
            return None;
        }
        self.examined_at = Some(now);
        // One busy flow is a download, a tunnel or a session with a database.
        let is_guess = self.planned == Planned::Nothing;
        if is_guess && rule.load() == Some(Load::Requests) && self.window.is_mostly_one_flow() {
            return None;
        }
        self.doubted_at = Some(now);
        let mut limit = Limit::new(&rule, self.planned, self.usual.estimate(settings), settings);
        // A steep overload uses up the burst by itself, and separate bursts are entitled to it.
        limit.starts_exhausted = total_overload == Overload::Certain
            && self.window.is_steadily_above(limit.rate.per_second.into(), now);
        self.describe_sources(&rule, &mut limit);
        limit.allowances = self.clients.allowances();
        let samples = self.evidence.iter().cloned().collect();
        let proposal = Proposal { rule, samples, began: self.window.began()?, rate: self.window.rate() };
        Some(Armed::of_limit(&proposal, limit, now))
    }

    /// Finds a slight overload that lasts. Bots that wait for each answer cannot exceed the server's speed, but they fill its queue.
    fn lasting_overload(&mut self, now: i64) -> Overload {
        let is_above = |limit: u32| self.window.packets_per_second() > HEADROOM * f64::from(limit);
        if !self.planned.enforced_rate().is_some_and(is_above) {
            self.above_limit_since = None;
            return Overload::None;
        }
        let since = *self.above_limit_since.get_or_insert(now);
        if now - since >= LASTING_MS { Overload::Certain } else { Overload::None }
    }

    /// Proposes a limit for a server that rations its answers. The node cannot be sure of that, so it never enforces the limit by itself.
    fn limit_against_starvation(
        &mut self,
        rule: Rule,
        per_second: u32,
        settings: &Standby,
        now: i64,
    ) -> Option<Armed> {
        if !self.is_examination_due(now) {
            return None;
        }
        self.examined_at = Some(now);
        self.doubted_at = Some(now);
        let estimate = Estimate { per_second, is_established: false, ..self.usual.estimate(settings) };
        let limit = Limit { uses_ranks: true, ..Limit::new(&rule, self.planned, estimate, settings) };
        Some(Armed::of_limit(&self.starvation.proposal(rule)?, limit, now))
    }

    /// Ends an interval in which the data plane had the service's limit. Returns true if its allowances have changed.
    pub fn follow_limit(&mut self, armed: &mut Armed, settings: &Standby, elapsed_ms: i64, now: i64) -> bool {
        self.doubted_at = Some(armed.flooded_at);
        // The traffic that a limit drops must never become usual.
        self.advance(!self.is_doubtful(now), settings, elapsed_ms, now);
        let ArmedKind::Limit(limit) = &mut armed.kind else { return false };
        if self.is_examination_due(now) {
            self.examined_at = Some(now);
            self.describe_sources(&armed.rule, limit);
        }
        let has_changed = self.clients.take_change();
        if has_changed {
            limit.allowances = self.clients.allowances();
        }
        has_changed
    }

    /// Moves the window on.
    /// If it `learns`, the usual rate takes the samples that leave the window. By then, a surge has shown whether it is doubtful.
    fn advance(&mut self, learns: bool, settings: &Standby, elapsed_ms: i64, now: i64) {
        let starts_second = self.age_ms / SECOND != (self.age_ms + elapsed_ms) / SECOND;
        self.age_ms += elapsed_ms;
        let volume = self.window.expire(now);
        if learns && self.age_ms > WINDOW_MS && !self.starvation.is_surging() {
            self.usual.learn(volume, self.is_doubtful(now), elapsed_ms);
        }
        if starts_second {
            self.window.forget_old_sources(now);
        }
        self.starvation.advance(starts_second, now);
        let is_calm = self.window.packets_per_second() <= self.total_rate(settings)
            && !self.is_doubtful(now)
            && !self.starvation.is_surging();
        self.clients.advance(is_calm, starts_second, now);
    }

    fn is_doubtful(&self, now: i64) -> bool {
        // A restarted agent knows of the surge only from its plan.
        let is_limited_elsewhere = matches!(self.planned, Planned::Automatic(_));
        is_limited_elsewhere || self.doubted_at.is_some_and(|time| now - time <= TUNING.doubt_timeout_ms)
    }

    fn is_examination_due(&self, now: i64) -> bool {
        self.examined_at.is_none_or(|examined_at| now - examined_at >= SECOND)
    }

    fn describe_sources(&self, rule: &Rule, limit: &mut Limit) {
        // A request needs an answered flow, so its source has a usage.
        limit.uses_ranks = rule.load() == Some(Load::NewFlows)
            && self.window.rate_of_new_sources() > CROWDED_SHARE * f64::from(limit.rate.per_second);
        let breakdown = Breakdown::of(self.window.sources(), limit.rate.per_second);
        // The record of a flood keeps naming its sources after it has stopped.
        if !breakdown.is_empty() {
            limit.breakdown = breakdown;
        }
    }

    /// Returns the rate of all sources above which the service needs its limit.
    fn total_rate(&self, settings: &Standby) -> f64 {
        match self.planned {
            Planned::Enforced(limit) | Planned::Unapproved(limit) => limit.per_second.into(),
            Planned::Automatic(per_second) => self.usual.unusual_rate().max(per_second.into()),
            Planned::Nothing => self.usual.notice_rate(settings),
        }
    }

    fn source_rate(&self) -> Option<f64> {
        match self.planned {
            Planned::Enforced(limit) | Planned::Unapproved(limit) => limit.per_source.map(f64::from),
            _ => None,
        }
    }
}
