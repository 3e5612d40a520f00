//! The standby defences of one XdpProtection on one node.

mod capacity;
mod judge;

use std::collections::{BTreeMap, BTreeSet};

use ipnet::IpNet;
use sluice_plan::Standby;

use super::armed::{Armed, Ending, Proposal, SECOND};
use super::crowds::Crowds;
use super::excess::Excess;
use super::node::{Node, NodeSample};
use super::propose::Proposer;
use super::report::Report;
use super::requests::Requests;
use super::rule::{Rule, Traffic};
use super::senders::Senders;
use super::signs::Signs;
use super::waiting::{Wait, Waiting};
use crate::detect::{Rate, Settings};
use crate::tuning::TUNING;

/// The defences of one protection, and likewise its capacities. As many ended ones wait for their reports.
const MAX_RULES: usize = 32;
/// An ended rule is reported this often, because nothing confirms a report.
const FINAL_REPORTS: u32 = 30;
/// After a refusal, the facts are checked again this much later.
const RETRY_AFTER: i64 = 200;
/// An excess without samples is forgotten after this time.
const IDLE: i64 = 5_000;

#[derive(Default)]
pub struct Guard {
    settings: Standby,
    /// Has only the targets.
    targets: Settings,
    waiting: Waiting,
    /// By the widest rule for their traffic.
    excesses: BTreeMap<(Rule, Wait), Excess>,
    armed: Vec<Armed>,
    ended: Vec<Armed>,
    /// When each rule was last lifted.
    mistakes: BTreeMap<Rule, i64>,
    crowds: Crowds,
    signs: Signs,
    senders: Senders,
    requests: Requests,
    open_ports: BTreeSet<u16>,
    tidied_at: i64,
    has_changed: bool,
}

impl Guard {
    /// Keeps what it has learned, and ends the rules that the settings do not allow.
    pub fn configure(&mut self, settings: &Standby, now: i64) {
        self.settings.clone_from(settings);
        self.targets.targets.clone_from(&settings.targets);
        self.armed.iter_mut().for_each(|armed| armed.is_proposed = !armed.rule.is_enforced(settings));
        let endings = self.armed.iter().map(|armed| (!self.allows(&armed.rule)).then_some(Ending::Expired));
        self.end(endings.collect(), now);
    }

    pub fn settings(&self) -> &Standby {
        &self.settings
    }

    /// Takes the samples of the last `elapsed`. Call it about every 50 ms. Returns true if the data plane needs the rules again,
    /// which it does every second while there are any.
    pub fn tick<'a>(
        &mut self,
        samples: impl Iterator<Item = &'a NodeSample>,
        node: &impl Node,
        elapsed: i64,
        now: i64,
    ) -> bool {
        self.waiting.begin(elapsed, now);
        samples.for_each(|sample| self.receive(sample, node, now));
        let hold_down = i64::try_from(self.settings.hold_down_ms).unwrap_or(i64::MAX);
        let endings = self.armed.iter_mut().map(|armed| armed.tick(node, hold_down, elapsed, now)).collect();
        self.end(endings, now);
        for wait in Wait::ALL {
            let mut covered = 0;
            while let Some(batch) = self.waiting.next_due(wait, now) {
                covered += batch.elapsed;
                batch
                    .waiters
                    .into_iter()
                    .for_each(|waiter| self.judge(waiter, wait, batch.read_at, node, now));
            }
            self.arm_tripped(wait, covered, node, now);
        }
        self.arm_capacities(elapsed, now);
        if now - self.tidied_at >= SECOND {
            self.tidy(node, now);
        }
        std::mem::take(&mut self.has_changed)
    }

    /// Call it when the node has got a new mitigation, which may drop the flood that the waiting samples show.
    pub fn discount_waiting_samples(&mut self) {
        self.waiting.discount_slow();
    }

    /// Yields the rules for the data plane.
    pub fn rules(&self) -> impl Iterator<Item = &Armed> {
        self.armed.iter().filter(|armed| !armed.is_proposed)
    }

    /// Returns the UDP ports that a rule for closed ports leaves out.
    pub fn open_ports(&self) -> &BTreeSet<u16> {
        &self.open_ports
    }

    /// Returns up to `limit` reports that are due. Call it only while the leader is reachable.
    pub fn take_reports(&mut self, limit: usize, now: i64) -> Vec<Report> {
        let mut rules = Vec::from_iter(self.ended.iter_mut().chain(&mut self.armed));
        rules.sort_by_key(|armed| armed.reported_at);
        let due = rules.into_iter().filter_map(|armed| armed.take_report(&self.settings, now));
        let mut reports = Vec::from_iter(due.take(limit));
        reports.extend(self.crowds.take_reports(&self.settings, now).take(limit - reports.len()));
        self.ended.retain(|armed| armed.final_reports < FINAL_REPORTS);
        reports
    }

    /// Returns the threshold for a target, which the leader may have lowered.
    fn threshold(&self, target: IpNet) -> Rate {
        let Standby { packets_per_second, bits_per_second, .. } = self.settings;
        Rate { packets_per_second: packets_per_second as f64, bits_per_second: bits_per_second as f64 }
            .scaled(1.0 / f64::from(self.divisor(target)))
    }

    fn divisor(&self, target: IpNet) -> u32 {
        let lowered = self.settings.guard.lowered.iter();
        let own = lowered.filter(|(net, _)| net.contains(&target) || target.contains(net));
        own.map(|(_, divisor)| *divisor).fold(1, u32::max)
    }

    fn allows(&self, rule: &Rule) -> bool {
        let Standby { targets, rejections, .. } = &self.settings;
        let needs_retries = rule.traffic == Traffic::ClosedPorts { port: None };
        self.settings.uses(rule.traffic.defence())
            && (!needs_retries || self.settings.uses(Traffic::Junk { port: 0 }.defence()))
            && (targets.is_empty() || targets.iter().any(|net| net.contains(&rule.target)))
            && match rule.is_capacity() {
                true => rule.is_enforced(&self.settings),
                false => !rejections.iter().any(|rejection| rule.is_rejected(rejection)),
            }
    }

    /// `covered` is the time in which the samples arrived that have just been judged.
    fn arm_tripped(&mut self, wait: Wait, covered: i64, node: &impl Node, now: i64) {
        let mut excesses = std::mem::take(&mut self.excesses);
        // Later fragments get a rule only after their first parts, which alone may stay below the threshold.
        let fragments = excesses
            .iter()
            .filter(|((rule, _), excess)| rule.traffic == Traffic::Fragments && excess.is_positive());
        let fragments: Vec<Rule> = fragments.map(|((rule, _), _)| *rule).collect();
        for (&(wide, _), excess) in excesses.iter_mut().filter(|((_, own), _)| *own == wait) {
            let armed: Vec<Rule> =
                self.armed.iter().map(|armed| armed.rule).filter(|rule| !rule.is_capacity()).collect();
            let mut attacks = armed.iter().chain(fragments.iter().filter(|rule| **rule != wide));
            let is_attacked = attacks.any(|rule| rule.overlaps(&wide.target));
            let share = if is_attacked && self.divisor(wide.target) == 1 { TUNING.under_attack } else { 1.0 };
            if !excess.trips_after(share * covered as f64 / 1e3) || now < excess.not_before {
                continue;
            }
            let (targets, signs, senders) = (&self.targets, &mut self.signs, &self.senders);
            let proposal =
                Proposer { node, targets, signs, senders, armed: &armed, now }.propose(wide, excess);
            excess.reset();
            // A ban costs the clients no retry.
            let junk = proposal.as_ref().filter(|one| matches!(one.rule.traffic, Traffic::Junk { .. }));
            let (ban, before) = (junk.and_then(|junk| self.senders.ban(junk)), self.rules().count());
            if ban.into_iter().chain(proposal).any(|one| self.arm(one, Rate::default(), now)) {
                self.find_open_ports(node, now);
            }
            if self.rules().count() == before {
                excess.not_before = now + RETRY_AFTER;
            }
        }
        // A node with many services must keep room for the one that is attacked next.
        let is_crowded = excesses.len() >= judge::MAX_EXCESSES;
        excesses.retain(|_, excess| !is_crowded || excess.is_positive());
        self.excesses = excesses;
    }

    /// Arms or proposes a rule, or renews its proposal. Returns false if it does none of that.
    fn arm(&mut self, proposal: Proposal, rate: Rate, now: i64) -> bool {
        let rule = proposal.rule;
        if let Some(known) = self.armed.iter_mut().find(|armed| armed.rule == rule) {
            known.renew(rate, now);
            return known.is_proposed;
        }
        let alike = self.armed.iter().filter(|armed| armed.rule.is_capacity() == rule.is_capacity());
        let is_allowed = self.allows(&rule) && alike.count() < MAX_RULES;
        if is_allowed {
            let mut armed =
                Armed::new(proposal, self.threshold_of(&rule), !rule.is_enforced(&self.settings), now);
            armed.renew(rate, now);
            self.armed.push(armed);
            self.has_changed = true;
        }
        is_allowed
    }

    /// `endings` has one element for each armed rule.
    fn end(&mut self, endings: Vec<Option<Ending>>, now: i64) {
        for (mut armed, ending) in std::mem::take(&mut self.armed).into_iter().zip(endings) {
            let Some(ending) = ending else {
                self.armed.push(armed);
                continue;
            };
            if ending == Ending::Lifted {
                self.mistakes.insert(armed.rule, now);
            }
            armed.end(ending, now);
            self.ended.push(armed);
            self.has_changed = true;
        }
        self.ended.drain(..self.ended.len().saturating_sub(MAX_RULES));
    }

    /// Updates the open ports while a rule needs them, and lifts the rule for a port that has got a receiver.
    fn find_open_ports(&mut self, node: &impl Node, now: i64) {
        let is_for_closed = |armed: &Armed| matches!(armed.rule.traffic, Traffic::ClosedPorts { .. });
        if !self.armed.iter().any(is_for_closed) {
            return self.open_ports.clear();
        }
        let sockets = node.udp_ports().unwrap_or_else(|| self.open_ports.clone());
        let has_receiver = |Rule { target, traffic }: Rule| {
            let is_bound = |port| sockets.contains(&port) && node.is_local(target.addr());
            traffic.port().is_some_and(|port| is_bound(port) || self.has_receiver(target.addr(), port))
        };
        let endings = self
            .armed
            .iter()
            .map(|armed| (is_for_closed(armed) && has_receiver(armed.rule)).then_some(Ending::Lifted));
        self.end(endings.collect(), now);
        self.open_ports = sockets.into_iter().chain(self.signs.open_ports()).collect();
    }

    fn tidy(&mut self, node: &impl Node, now: i64) {
        self.tidied_at = now;
        self.signs.expire(now);
        self.senders.expire(now);
        self.excesses.retain(|_, excess| now - excess.used_at < IDLE);
        self.mistakes.retain(|_, at| now - *at < TUNING.patience_ms);
        self.find_open_ports(node, now);
        self.armed.iter_mut().for_each(Armed::spare_regulars);
        self.has_changed |= !self.armed.is_empty();
    }
}
