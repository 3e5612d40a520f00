//! Starts FlowSpec and blackhole escalations for floods above the thresholds of `spec.upstream`.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use sluice_plan::FlowRule;
use sluice_policy::{Blackhole, FlowSpecLimits, Protection, ProtectionMode, Upstream};

use super::Ledger;
use super::escalations::NOTABLE_SHARE;
use crate::detect::FlowSpecVerdict;
use crate::mine::Pattern;
use crate::mitigation::record::{Mitigation, MitigationPhase, Route};

/// A blackhole waits this long, so that bursts end and FlowSpec rules take effect.
const BLACKHOLE_DELAY_MS: i64 = 10_000;
/// The hold time grows up to this multiple of `spec.upstream.duration`.
const MAX_HOLD_FACTOR: i64 = 16;
const UNCERTAIN: &str = "the rules could also match future clients; spec.upstream.flowSpec.uncertainRules: Auto skips this approval";
const ONE_WITNESS: &str = "only one node reports the flood, and it has no BGP session";

/// The facts about the fleet that limit escalations.
pub trait Network {
    /// Whether the address belongs to a node, a pod, the control plane or a BGP peer.
    fn is_infrastructure(&self, address: IpAddr) -> bool;
    /// Whether one of these peers selects the node.
    fn is_speaker(&self, node: &str, peers: &[String]) -> bool;
}

struct Context<'a> {
    protection: &'a Protection,
    upstream: &'a Upstream,
    network: &'a dyn Network,
    now: i64,
}

impl Context<'_> {
    /// Whether the flood has several witnesses, or one with a BGP session.
    ///
    /// A node with a session could announce any route itself. Other lone witnesses must not gain that power through their samples.
    fn trusts(&self, flood: &Mitigation) -> bool {
        let is_speaker = |node: &str| self.network.is_speaker(node, &self.upstream.peers);
        match flood.kind.armed_by() {
            [node] => is_speaker(node),
            _ => flood.kind.sole_witness().is_none_or(|witness| witness.node().is_some_and(is_speaker)),
        }
    }
}

impl Ledger {
    /// Escalates the protection's floods, the largest first.
    pub fn escalate(&mut self, protection: &Protection, network: &dyn Network, now: i64) {
        if protection.mode == ProtectionMode::Observe {
            return;
        }
        let Some(upstream) = &protection.upstream else { return };
        let context = Context { protection, upstream, network, now };
        let mut floods = self.active_positions(|record| {
            record.protection_uid == protection.object.uid && record.phase != MitigationPhase::Rejected
        });
        floods.sort_by(|a, b| {
            self.bits_per_second(&self.records[*b], now)
                .total_cmp(&self.bits_per_second(&self.records[*a], now))
        });
        for position in floods {
            let mut obstacles = Vec::new();
            if let Some(limits) = &upstream.flow_spec {
                obstacles.extend(self.try_flow_spec(position, limits, &context));
            }
            if let Some(limits) = &upstream.blackhole {
                obstacles.extend(self.try_blackhole(position, limits, &context));
            }
            let reasons = Some(obstacles.join("; "));
            if !obstacles.is_empty() && self.records[position].not_announced != reasons {
                self.edit(position).not_announced = reasons;
            }
        }
    }

    /// Starts FlowSpec escalations if the flood needs them. Returns the reasons why patterns get none.
    fn try_flow_spec(&mut self, position: usize, limits: &FlowSpecLimits, context: &Context) -> Vec<String> {
        let reading = self.readings.get(&self.records[position].name);
        let verdicts = reading.map_or_default(|reading| reading.flow_spec.clone());
        self.note_unsafe_patterns(position, &verdicts);
        let flood = self.records[position].clone();
        if flood.phase != MitigationPhase::Enforced || !self.needs_flow_spec(&flood, limits, context.now) {
            return Vec::new();
        }

        let escalated = self.escalated_patterns(&flood);
        let mut room =
            (limits.max_rules as usize).saturating_sub(self.flow_rules_in_use(&flood.protection_uid));
        let mut rules_by_doubt = BTreeMap::<_, Vec<_>>::new();
        let mut obstacles = Vec::new();
        for (pattern_index, (pattern, verdict)) in flood.patterns.iter().zip(verdicts).enumerate() {
            let vector = pattern.vector();
            if let Some(reason) = flood.unsafe_upstream.get(&pattern_index) {
                obstacles.push(format!("{vector}: {reason}"));
                continue;
            }
            if escalated.contains(&pattern_index) {
                continue;
            }
            let rules = verdict.unwrap_or_default();
            if rules.len() > room {
                obstacles.push(format!("{vector}: too many rules: raise spec.upstream.flowSpec.maxRules"));
                continue;
            }
            room -= rules.len();
            let doubt = flow_spec_doubt(&flood, pattern, &rules, limits, context);
            rules_by_doubt
                .entry(doubt)
                .or_default()
                .extend(rules.into_iter().map(|rule| (pattern_index, rule)));
        }

        for (doubt, rules) in rules_by_doubt {
            self.start_escalation(position, Route::FlowSpec(rules), doubt, context);
        }
        obstacles
    }

    /// Records the first reason against each pattern's FlowSpec rules.
    fn note_unsafe_patterns(&mut self, position: usize, verdicts: &[FlowSpecVerdict]) {
        for (pattern_index, verdict) in verdicts.iter().enumerate() {
            if let Err(reason) = verdict
                && !self.records[position].unsafe_upstream.contains_key(&pattern_index)
            {
                self.edit(position).unsafe_upstream.insert(pattern_index, reason.clone());
            }
        }
    }

    /// Returns the indices of the flood's patterns that an active escalation covers.
    fn escalated_patterns(&self, flood: &Mitigation) -> Vec<usize> {
        let mut indices = Vec::new();
        for (_, escalation) in self.escalations(&flood.protection_uid) {
            if escalation.parent == flood.name {
                indices.extend(escalation.route.rules().iter().map(|(pattern_index, _)| *pattern_index));
            }
        }
        indices
    }

    fn flow_rules_in_use(&self, protection_uid: &str) -> usize {
        let escalations = self.escalations(protection_uid);
        let in_use = escalations.filter(|(record, _)| record.phase != MitigationPhase::Rejected);
        in_use.map(|(_, escalation)| escalation.route.rules().len()).sum()
    }

    /// Whether all floods at the target exceed the threshold, and this one is a notable part of them.
    fn needs_flow_spec(&self, flood: &Mitigation, limits: &FlowSpecLimits, now: i64) -> bool {
        let threshold = limits.above_bits_per_second as f64;
        self.bits_per_second(flood, now) > NOTABLE_SHARE * threshold
            && self.bits_at_target(flood, |_| true, now) > threshold
    }

    /// Starts a blackhole if the flood needs one. Returns the reason why it cannot have one.
    fn try_blackhole(&mut self, position: usize, limits: &Blackhole, context: &Context) -> Option<String> {
        let flood = self.records[position].clone();
        let has_lasting_overload = self.track_overload(&flood, limits, context.now);
        if !has_lasting_overload {
            return None;
        }

        let escalations = self.escalations(&flood.protection_uid);
        let blackholes: Vec<&Mitigation> = escalations
            .filter(|(_, escalation)| escalation.route == Route::Blackhole)
            .map(|(record, _)| record)
            .collect();
        let target = flood.target;
        if blackholes.iter().any(|record| record.target == target) {
            return None;
        }
        let routes_in_use =
            blackholes.iter().filter(|record| record.phase != MitigationPhase::Rejected).count();

        let is_prefix = target.prefix_len() < target.max_prefix_len();
        let obstacle = if is_prefix {
            "the flood is spread over a prefix"
        } else if !limits.cidrs.iter().any(|cidr| cidr.contains(&target)) {
            "spec.upstream.blackhole.cidrs lacks the address"
        } else if context.network.is_infrastructure(target.addr()) {
            "the address belongs to the cluster or a BGP peer"
        } else if routes_in_use >= limits.max_routes as usize {
            "too many routes: raise spec.upstream.blackhole.maxRoutes"
        } else {
            let doubt = self.blackhole_doubt(&flood, limits, context);
            self.start_escalation(position, Route::Blackhole, doubt, context);
            return None;
        };
        Some(format!("blackhole: {obstacle}"))
    }

    /// Notes whether the flood's target is above the threshold. Returns true once it has been for [`BLACKHOLE_DELAY_MS`].
    fn track_overload(&mut self, flood: &Mitigation, limits: &Blackhole, now: i64) -> bool {
        let is_overloaded = self.bits_at_target(flood, |_| true, now) > limits.above_bits_per_second as f64;
        let Some(reading) = self.readings.get_mut(&flood.name) else { return false };
        if !is_overloaded {
            reading.overloaded_since = None;
            return false;
        }
        let overloaded_since = *reading.overloaded_since.get_or_insert(now);
        now - overloaded_since >= BLACKHOLE_DELAY_MS
    }

    /// Returns the reason why a blackhole must wait for approval.
    fn blackhole_doubt(
        &self,
        flood: &Mitigation,
        limits: &Blackhole,
        context: &Context,
    ) -> Option<&'static str> {
        if !limits.is_automatic || context.protection.mode == ProtectionMode::Approve {
            return Some("a blackhole also drops the traffic of all clients");
        }
        let is_certain = |record: &Mitigation| {
            record.phase == MitigationPhase::Enforced
                && context.trusts(record)
                && record.patterns.iter().all(Pattern::is_unmistakable)
        };
        if self.bits_at_target(flood, is_certain, context.now) <= limits.above_bits_per_second as f64 {
            return Some("the traffic could come from clients, or only one node reports it");
        }
        None
    }

    /// Adds the record of an escalation.
    /// `doubt` is the reason to wait for approval. The hold time doubles if the flood has outlasted an earlier escalation.
    fn start_escalation(&mut self, position: usize, route: Route, doubt: Option<&str>, context: &Context) {
        let flood = &self.records[position];
        let now = context.now;
        let duration_ms = context.upstream.duration.as_millis() as i64;
        let outlasted_holds =
            self.records.iter().filter_map(|earlier| outlasted_hold_ms(earlier, flood, &route, now));
        let longest_outlasted_ms = outlasted_holds.max().unwrap_or_default();
        let hold_ms = (2 * longest_outlasted_ms).clamp(duration_ms, MAX_HOLD_FACTOR * duration_ms);

        let record = flood.escalated(context.protection, route, hold_ms, now);
        self.edit(position).not_announced = None;
        self.last_seen.insert(record.name.clone(), now);
        self.records.push(Arc::new(Mitigation {
            message: doubt.map(str::to_owned),
            is_approved: doubt.is_none(),
            ..record
        }));
        let phase =
            if doubt.is_some() { MitigationPhase::AwaitingApproval } else { MitigationPhase::Announced };
        self.set_phase(self.records.len() - 1, phase);
    }
}

/// Returns the reason why a pattern's FlowSpec rules must wait for approval.
fn flow_spec_doubt(
    flood: &Mitigation,
    pattern: &Pattern,
    rules: &[FlowRule],
    limits: &FlowSpecLimits,
    context: &Context,
) -> Option<&'static str> {
    let is_certain = pattern.is_unmistakable() || rules.iter().all(|rule| rule.source.is_some());
    if !is_certain && !limits.announces_uncertain {
        Some(UNCERTAIN)
    } else if !context.trusts(flood) {
        Some(ONE_WITNESS)
    } else {
        None
    }
}

/// Returns the hold time of an earlier escalation of the same kind, if that was announced until its deadline and has ended recently.
fn outlasted_hold_ms(earlier: &Mitigation, flood: &Mitigation, route: &Route, now: i64) -> Option<i64> {
    let escalation = earlier.kind.escalation()?;
    let ended = earlier.ended?;
    let is_same_kind = earlier.target == flood.target && escalation.route.vector() == route.vector();
    let ran_until_deadline = earlier.is_approved && ended >= earlier.deadline;
    let is_recent = now - ended < escalation.hold_ms;
    (is_same_kind && ran_until_deadline && is_recent).then_some(escalation.hold_ms)
}
