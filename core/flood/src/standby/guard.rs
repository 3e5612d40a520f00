//! The standby defences of one XdpProtection on one node.

mod capacity;
mod judge;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use sluice_plan::Standby;

use super::armed::{Armed, Ending};
use super::crowds::Crowds;
use super::excess::Excess;
use super::node::{Node, NodeSample};
use super::propose::Proposer;
use super::report::Report;
use super::rule::{Rule, Traffic};
use super::senders::Senders;
use super::signs::Signs;
use super::waiting::{Wait, Waiting};
use crate::detect::{FLOOR_UNDER_ATTACK, Rate, Settings};
use crate::mine::{Packet, Reaction};

/// Armed rules of one protection, besides its capacities. As many ended ones wait for their reports.
const MAX_RULES: usize = 32;
/// The interval of reports and of other work that need not be prompt.
const SECOND: i64 = 1_000;
/// An ended rule is reported this often, because nothing confirms a report.
const FINAL_REPORTS: u32 = 30;
/// After a refusal, the facts are checked again this much later.
const RETRY_AFTER: i64 = 200;
/// An excess without samples is forgotten after this time.
const IDLE: i64 = 5_000;
/// A lifted rule is not armed again during the first of these times, and needs the longest wait during the second.
const PAUSE_AFTER_MISTAKE: i64 = 30_000;
const PATIENCE_AFTER_MISTAKE: i64 = 600_000;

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
    open_ports: BTreeSet<u16>,
    tidied_at: i64,
    has_changed: bool,
}

impl Guard {
    /// Keeps what it has learned, and ends the rules that the settings do not allow.
    pub fn configure(&mut self, settings: &Standby, now: i64) {
        self.settings.clone_from(settings);
        self.targets.targets.clone_from(&settings.targets);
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
        let thresholds: Vec<Rate> = self.armed.iter().map(|armed| self.threshold_of(&armed.rule)).collect();
        let rules = self.armed.iter_mut().zip(thresholds);
        let endings =
            rules.map(|(armed, threshold)| armed.tick(node, threshold, hold_down, elapsed, now)).collect();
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

    /// Yields each armed rule with the sources that it spares.
    pub fn rules(&self) -> impl Iterator<Item = (Rule, &BTreeSet<IpAddr>)> {
        self.armed.iter().map(|armed| (armed.rule, &armed.spared))
    }

    /// Returns the UDP ports that a rule for closed ports leaves out.
    pub fn open_ports(&self) -> &BTreeSet<u16> {
        &self.open_ports
    }

    /// Returns the reaction that a dropped packet would probably have got, or `None` if no rule of this guard matches it.
    pub fn assumed_reaction(&mut self, packet: &Packet) -> Option<Reaction> {
        let mut rules = self.armed.iter_mut().chain(self.ended.iter_mut().rev());
        rules.find(|armed| armed.rule.matches(packet)).map(Armed::assumed_reaction)
    }

    /// Returns up to `limit` reports that are due. Call it only while the leader is reachable.
    pub fn take_reports(&mut self, limit: usize, now: i64) -> Vec<Report> {
        let is_due = |armed: &&mut Armed| armed.reported_at.is_none_or(|at| now - at >= SECOND);
        let mut reports = Vec::new();
        for armed in self.ended.iter_mut().chain(&mut self.armed).filter(is_due).take(limit) {
            armed.reported_at = Some(now);
            armed.final_reports += u32::from(armed.ended.is_some());
            reports.push(armed.report(&self.settings, now));
        }
        reports.extend(self.crowds.take_reports(&self.settings, now).take(limit - reports.len()));
        self.ended.retain(|armed| armed.final_reports < FINAL_REPORTS);
        reports
    }

    fn threshold(&self) -> Rate {
        let Standby { packets_per_second, bits_per_second, .. } = self.settings;
        Rate { packets_per_second: packets_per_second as f64, bits_per_second: bits_per_second as f64 }
    }

    fn allows(&self, rule: &Rule) -> bool {
        let Standby { defences, targets, rejections, .. } = &self.settings;
        let needs_retries = rule.traffic == Traffic::ClosedPorts { port: None };
        defences.contains(&rule.traffic.defence())
            && (!needs_retries || defences.contains(&Traffic::Junk { port: 0 }.defence()))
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
            let share =
                if attacks.any(|rule| rule.overlaps(&wide.target)) { FLOOR_UNDER_ATTACK } else { 1.0 };
            if !excess.trips_after(share * covered as f64 / 1e3) || now < excess.not_before {
                continue;
            }
            let (targets, signs, senders) = (&self.targets, &mut self.signs, &self.senders);
            let proposal =
                Proposer { node, targets, signs, senders, armed: &armed, now }.propose(wide, excess);
            excess.reset();
            match proposal
                .filter(|one| self.allows(&one.rule) && !armed.contains(&one.rule) && armed.len() < MAX_RULES)
            {
                Some(proposal) => {
                    let threshold = self.threshold_of(&proposal.rule);
                    self.armed.push(Armed::new(proposal, threshold, now));
                    self.find_open_ports(node, now);
                    self.has_changed = true;
                }
                None => excess.not_before = now + RETRY_AFTER,
            }
        }
        // A node with many services must keep room for the one that is attacked next.
        let is_crowded = excesses.len() >= judge::MAX_EXCESSES;
        excesses.retain(|_, excess| !is_crowded || excess.is_positive());
        self.excesses = excesses;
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
        self.mistakes.retain(|_, at| now - *at < PATIENCE_AFTER_MISTAKE);
        self.find_open_ports(node, now);
        self.armed.iter_mut().for_each(Armed::spare_regulars);
        self.has_changed |= !self.armed.is_empty();
    }
}
