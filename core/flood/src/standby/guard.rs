//! The standby defences of one XdpProtection on one node.

mod capacity;
mod judge;
mod queries;
mod receivers;
mod shared;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use ipnet::IpNet;
use sluice_plan::Standby;

use super::armed::{Armed, Ending, Proposal, SECOND};
use super::crowds::{Crowds, MAX_CROWDS};
use super::excess::Excess;
use super::node::{Node, NodeSample};
use super::propose::Proposer;
use super::report::Report;
use super::requests::Requests;
use super::rule::{Rule, Traffic};
use super::senders::Senders;
use super::signs::{Sign, Signs, Warning};
use super::waiting::{Wait, Waiting};
use crate::detect::{Rate, Settings};
use crate::mine::DNS_PORT;
use crate::tuning::TUNING;

/// The defences of one protection, besides its capacities. As many ended ones wait for their reports.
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
    shared: BTreeMap<IpAddr, shared::Shared>,
    silent_ports: receivers::SilentPorts,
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
        let samples = Vec::from_iter(samples);
        self.find_shared(&samples, node, elapsed, now);
        samples.into_iter().for_each(|sample| self.receive(sample, node, now));
        self.follow_rules(node, elapsed, now);
        for wait in Wait::ALL {
            let mut covered = 0;
            while let Some(batch) = self.waiting.next_due(wait, now) {
                covered += batch.elapsed;
                batch
                    .waiters
                    .into_iter()
                    .for_each(|waiter| self.judge(waiter, wait, batch.read_at, node, now));
            }
            self.arm_tripped(wait, covered, elapsed, node, now);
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

    /// Yields the reasons why recent floods had no defence, and why a defence may drop clients.
    pub fn warnings(&self) -> impl Iterator<Item = Warning> {
        let unanswered = self.armed.iter().filter(|armed| armed.is_unanswered());
        self.signs
            .warnings()
            .chain(unanswered.map(|armed| Warning::TruncationUnanswered(armed.rule.target.addr())))
    }

    fn follow_rules(&mut self, node: &impl Node, elapsed: i64, now: i64) {
        let hold_down = i64::try_from(self.settings.hold_down_ms).unwrap_or(i64::MAX);
        let (mut rules, mut endings) = (std::mem::take(&mut self.armed), Vec::new());
        for armed in &mut rules {
            let state =
                |armed: &Armed| (armed.has_trickle(), armed.truncated(), armed.passed_lengths.clone());
            let (before, address) = (state(armed), armed.rule.target.addr());
            let ending = armed.tick(node, hold_down, elapsed, now);
            if ending == Some(Ending::Blocked) {
                self.signs.confirm(Sign::BlocksDnsOverTcp(address), now);
                self.signs.confirm(Sign::LosesResolvers(address), now);
            }
            let is_blocked = armed.truncated().is_some() && self.is_tcp_blocked(address, node, now);
            endings.push(is_blocked.then_some(Ending::Blocked).or(ending));
            self.has_changed |= state(armed) != before;
        }
        self.armed = rules;
        self.end(endings, now);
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
            && (rule.traffic != Traffic::Queries || rule.is_enforced(&self.settings))
            && match rule.is_capacity() {
                true => rule.is_enforced(&self.settings),
                false => !rejections.iter().any(|rejection| rule.is_rejected(rejection)),
            }
    }

    /// `covered` is the time in which the samples arrived that have just been judged.
    fn arm_tripped(&mut self, wait: Wait, covered: i64, elapsed: i64, node: &impl Node, now: i64) {
        let mut excesses = std::mem::take(&mut self.excesses);
        // Later fragments get a rule only after their first parts, which alone may stay below the threshold.
        let fragments = excesses
            .iter()
            .filter(|((rule, _), excess)| rule.traffic == Traffic::Fragments && excess.is_positive());
        let fragments: Vec<Rule> = fragments.map(|((rule, _), _)| *rule).collect();
        for (&(wide, _), excess) in excesses.iter_mut().filter(|((_, own), _)| *own == wait) {
            let defences = self.armed.iter().filter(|armed| !armed.rule.is_capacity() && !armed.is_trial());
            let armed: Vec<Rule> = defences.map(|armed| armed.rule).collect();
            let mut attacks = armed.iter().chain(fragments.iter().filter(|rule| **rule != wide));
            let is_attacked = attacks.any(|rule| rule.overlaps(&wide.target));
            let share = if is_attacked && self.divisor(wide.target) == 1 { TUNING.under_attack } else { 1.0 };
            if !excess.trips_after(share * covered as f64 / 1e3, covered.max(elapsed))
                || now < excess.not_before
            {
                continue;
            }
            let (targets, signs, senders) = (&self.targets, &mut self.signs, &self.senders);
            let proposal =
                Proposer { node, targets, signs, senders, armed: &armed, now }.propose(wide, excess);
            let is_running = excess.is_ignored_by_choice();
            excess.reset();
            let is_junk = |one: &&Proposal| matches!(one.rule.traffic, Traffic::Junk { .. });
            // A crowd at a stalled server must lose nothing once the server is back.
            if proposal
                .as_ref()
                .filter(is_junk)
                .is_some_and(|junk| !is_running && !self.requests.differs(junk))
            {
                continue;
            }
            let before = self.rules().count();
            proposal.into_iter().for_each(|proposal| self.arm_mildest(proposal, node, now));
            if self.rules().count() == before {
                excess.not_before = now + RETRY_AFTER;
            }
        }
        // A node with many services must keep room for the one that is attacked next.
        let is_crowded = excesses.len() >= judge::MAX_EXCESSES;
        excesses.retain(|_, excess| !is_crowded || excess.is_positive());
        self.excesses = excesses;
    }

    /// Against junk, a truncation or a ban costs the clients less than the retry test.
    fn arm_mildest(&mut self, mut proposal: Proposal, node: &impl Node, now: i64) {
        let queries = Rule { traffic: Traffic::Queries, ..proposal.rule };
        let ban = match proposal.rule.traffic {
            Traffic::Junk { port: DNS_PORT } if self.armed.iter().any(|armed| armed.rule == queries) => {
                return;
            }
            Traffic::Junk { .. } => self.senders.ban(&proposal),
            Traffic::Queries => {
                let Some(trial) = self.trial(&proposal, node, now) else { return };
                proposal.truncation = Some(trial);
                None
            }
            _ => None,
        };
        if ban.into_iter().chain([proposal]).any(|one| self.arm(one, now)) {
            self.find_open_ports(node, now);
        }
    }

    /// Arms or proposes a rule, or renews its proposal. Returns false if it does none of that.
    fn arm(&mut self, proposal: Proposal, now: i64) -> bool {
        let rule = proposal.rule;
        if let Some(known) = self.armed.iter_mut().find(|armed| armed.rule == rule) {
            known.renew(proposal.rate, now);
            return known.is_proposed;
        }
        let alike = self.armed.iter().filter(|armed| armed.rule.is_capacity() == rule.is_capacity());
        let is_allowed =
            self.allows(&rule) && alike.count() < if rule.is_capacity() { MAX_CROWDS } else { MAX_RULES };
        if is_allowed {
            let lengths = self
                .requests
                .rare_lengths(&proposal)
                .filter(|_| matches!(rule.traffic, Traffic::Junk { .. }));
            let mut armed =
                Armed::new(proposal, self.threshold_of(&rule), !rule.is_enforced(&self.settings), now);
            armed.passed_lengths = lengths.unwrap_or_default();
            armed.regulars_per_second = self.crowds.allowance(&rule.new_flows(), &self.settings);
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
            self.has_changed = true;
            if armed.is_trial() {
                self.signs.confirm(Sign::NeedsNoTruncation(armed.rule.target.addr()), now);
                continue;
            }
            if ending == Ending::Lifted {
                self.mistakes.insert(armed.rule, now);
            }
            armed.end(ending, now);
            self.ended.push(armed);
        }
        self.ended.drain(..self.ended.len().saturating_sub(MAX_RULES));
    }

    fn tidy(&mut self, node: &impl Node, now: i64) {
        self.tidied_at = now;
        self.signs.expire(now);
        self.senders.expire(now);
        self.expire_shared(now);
        self.find_listeners(node, now);
        self.excesses.retain(|_, excess| now - excess.used_at < IDLE);
        self.mistakes.retain(|_, at| now - *at < TUNING.patience_ms);
        self.find_open_ports(node, now);
        self.armed.iter_mut().for_each(Armed::spare_regulars);
        self.has_changed |= !self.armed.is_empty();
    }
}
