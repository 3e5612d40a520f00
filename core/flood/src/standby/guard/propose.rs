//! Turns an excess that has tripped into the narrowest rule that its defence finds safe.

use std::collections::BTreeSet;
use std::net::IpAddr;

use ipnet::IpNet;
use sluice_abi::packet_class;

use super::Guard;
use crate::mine::{MAX_SPARED, Reaction};
use crate::standby::armed::Armed;
use crate::standby::defence::{Case, main_value};
use crate::standby::excess::Excess;
use crate::standby::knowledge::Knowledge;
use crate::standby::node::{Node, NodeSample};
use crate::standby::rule::Rule;
use crate::standby::waiting::Wait;
use crate::tuning::TUNING;

/// After a refusal, the facts are checked again this much later.
const RETRY_AFTER_MS: i64 = 200;
/// The samples of this time show what a new mitigation has left of a flood.
const MITIGATION_SETTLES_MS: i64 = 300;
/// Known senders with more than this share of the samples are the cause of an excess, or the flood forges their addresses.
const CAUSING_SHARE: f64 = 0.25;

impl Guard {
    /// Ends an interval for the excesses with this wait, and arms a rule for each that trips.
    ///
    /// `covered_ms` is the time span in which the samples that have just been judged arrived.
    pub(super) fn arm_tripped(
        &mut self,
        wait: Wait,
        covered_ms: i64,
        elapsed_ms: i64,
        node: &dyn Node,
        now: i64,
    ) {
        let mut excesses = std::mem::take(&mut self.excesses);
        let is_fragments = |rule: &Rule| rule.traffic.description().class == packet_class::LATER_FRAGMENT;
        let fragments = Vec::from_iter(excesses.positive().filter(is_fragments));
        for (wide, excess) in excesses.with_wait(wait) {
            let share = self.threshold_share(&wide, &fragments);
            let allowed_seconds = share * covered_ms as f64 / 1e3;
            excess.end_interval(allowed_seconds, covered_ms.max(elapsed_ms));
            let Some(defence) = self.defences.against(wide.traffic) else { continue };
            let burst_seconds = defence.burst_seconds(&wide, &self.knowledge);
            if !excess.has_tripped(burst_seconds) || now < excess.not_before {
                continue;
            }
            // The samples that wait for an application may be older than a mitigation that drops their flood.
            let mitigation_age = match self.mitigation_at {
                Some(mitigation_at) if wait >= Wait::Application => Some(now - mitigation_at),
                _ => None,
            };
            if mitigation_age.is_some_and(|age| age < MITIGATION_SETTLES_MS) {
                continue;
            }
            let may_be_outdated =
                mitigation_age.is_some_and(|age| age < wait.milliseconds() + MITIGATION_SETTLES_MS);
            if may_be_outdated && self.recent_load(wide, wait, node, now) <= share {
                excess.reset();
                continue;
            }
            self.arm_mildest(wide, excess, node, now);
        }
        excesses.make_room();
        self.excesses = excesses;
    }

    /// Arms or proposes the first rule for a tripped excess that the guard can take, and resets the excess.
    fn arm_mildest(&mut self, wide: Rule, excess: &mut Excess, node: &dyn Node, now: i64) {
        let armed_before = self.rules().count();
        let rules = self.propose(wide, excess, node, now);
        excess.reset();
        for rule in rules {
            let is_taken = self.arm(rule, now);
            if is_taken {
                self.find_open_ports(node, now);
                break;
            }
        }
        if self.rules().count() == armed_before {
            excess.not_before = now + RETRY_AFTER_MS;
        }
    }

    /// Returns the share of the threshold above which this traffic adds to its excess. It is lower at an attacked target.
    ///
    /// A flood of later `fragments` counts as an attack. It gets a rule only after its first parts, which may stay below the threshold.
    fn threshold_share(&mut self, wide: &Rule, fragments: &[Rule]) -> f64 {
        let defences = self.armed.iter().filter(|armed| !armed.rule.is_capacity() && !armed.is_trial());
        let armed = Vec::from_iter(defences.map(|armed| armed.rule));
        let defence = self.defences.against(wide.traffic);
        if let Some(share) = defence.and_then(|defence| defence.threshold_share(wide, &armed)) {
            return share;
        }
        let mut attacks = armed.iter().chain(fragments.iter().filter(|rule| *rule != wide));
        let is_attacked = attacks.any(|rule| rule.overlaps(&wide.target));
        let is_lowered_by_leader = self.knowledge.divisor(wide.target) > 1;
        if is_attacked && !is_lowered_by_leader { TUNING.second_vector_share } else { 1.0 }
    }

    /// Returns the multiple of the threshold at which unanswered traffic has lately passed. Its newest samples have no reactions yet.
    fn recent_load(&self, wide: Rule, wait: Wait, node: &dyn Node, now: i64) -> f64 {
        let mut load = 0.0;
        let mut covered_ms = 0;
        for batch in self.waiting.read_within(wait, now - MITIGATION_SETTLES_MS..now) {
            covered_ms += batch.elapsed_ms;
            let of_excess = batch.waiters.iter().filter(|waiter| waiter.wide == Some(wide));
            for sample in of_excess.map(|waiter| &waiter.sample) {
                let reaction =
                    sample.flow.map_or(Reaction::Unknown, |flow| node.reaction(flow, now - batch.read_at));
                let is_served =
                    if sample.packet.is_syn() { reaction.is_welcome() } else { reaction.is_reply() };
                if !is_served {
                    load += self.knowledge.load_of(sample);
                }
            }
        }
        load * 1e3 / covered_ms.max(1) as f64
    }

    /// Returns the safe rules for a tripped excess, the mildest first. `wide` is the rule for all traffic that adds to the excess.
    ///
    /// If known one-way senders cause the excess, it gets no rule. They then no longer add to it, so that they cannot hide a flood.
    fn propose(&mut self, wide: Rule, excess: &mut Excess, node: &dyn Node, now: i64) -> Vec<Armed> {
        let Some(defence) = self.defences.against(wide.traffic) else { return Vec::new() };
        let mut samples = Vec::from_iter(excess.samples.iter().map(|kept| kept.sample.clone()));
        let traffic = defence.narrow(wide.traffic, &mut samples);
        if samples.is_empty() {
            return Vec::new();
        }
        let rule = Rule { target: main_target(&samples, &self.knowledge).unwrap_or(wide.target), traffic };
        let proposal = excess.proposal(rule);

        let senders = &self.knowledge.senders;
        let one_way =
            if defence.spares_one_way_senders(&rule) { senders.one_way(&rule) } else { BTreeSet::new() };
        if share_of(&proposal.samples, |source| one_way.contains(&source)) > CAUSING_SHARE {
            excess.known_senders.extend(one_way);
            return Vec::new();
        }
        let mut busy = defence.clients_to_spare(&rule, senders);
        busy.retain(|client| share_of(&proposal.samples, |source| source == *client) <= CAUSING_SHARE);

        let mut case =
            Case { proposal, excess, knowledge: &mut self.knowledge, node, armed: &self.armed, now };
        let mut rules = self.defences.propose(&mut case);
        for armed in &mut rules {
            armed.spared = one_way.iter().chain(&busy).copied().take(MAX_SPARED).collect();
            armed.busy.clone_from(&busy);
        }
        rules
    }
}

/// Returns the host or else the prefix to which most samples go.
fn main_target(samples: &[NodeSample], knowledge: &Knowledge) -> Option<IpNet> {
    let nets = |sample: &NodeSample| knowledge.targets.nets_of(sample.packet.destination());
    let host = main_value(samples, |sample| nets(sample).map(|nets| nets.host));
    host.or_else(|| main_value(samples, |sample| nets(sample).map(|nets| nets.prefix)))
}

/// Returns the share of the samples whose source is chosen.
fn share_of(samples: &[NodeSample], is_chosen: impl Fn(IpAddr) -> bool) -> f64 {
    let chosen = samples.iter().filter(|sample| is_chosen(sample.packet.source())).count();
    chosen as f64 / samples.len().max(1) as f64
}
