//! Starts FlowSpec and blackhole escalations for floods above the thresholds of `spec.upstream`.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use sluice_policy::{Blackhole, FlowSpecLimits, Protection, ProtectionMode, Upstream};

use super::Ledger;
use super::escalations::NOTABLE;
use crate::mine::Pattern;
use crate::mitigation::record::{Mitigation, MitigationPhase, Route};

/// A blackhole waits this long, so that bursts end and FlowSpec rules take effect.
const BLACKHOLE_DELAY_MS: i64 = 10_000;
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
    /// A node with a session could announce any route itself. Other lone witnesses must not gain that power through their samples.
    fn trusts(&self, flood: &Mitigation) -> bool {
        let lone = if let [node] = &flood.armed_by[..] { Some(node) } else { flood.sole_witness.as_ref() };
        lone.is_none_or(|node| self.network.is_speaker(node, &self.upstream.peers))
    }
}

impl Ledger {
    /// Escalates the protection's floods, the largest first.
    pub fn escalate(&mut self, protection: &Protection, network: &dyn Network, now: i64) {
        let Some(upstream) =
            protection.upstream.as_ref().filter(|_| protection.mode != ProtectionMode::Observe)
        else {
            return;
        };
        let context = Context { protection, upstream, network, now };
        let mut floods = self.active(|record| {
            record.protection_uid == protection.object.uid && record.phase != MitigationPhase::Rejected
        });
        floods
            .sort_by(|a, b| self.bits(&self.records[*b], now).total_cmp(&self.bits(&self.records[*a], now)));
        for at in floods {
            let mut obstacles = upstream
                .flow_spec
                .as_ref()
                .map(|limits| self.try_flow_spec(at, limits, &context))
                .unwrap_or_default();
            obstacles.extend(
                upstream.blackhole.as_ref().and_then(|limits| self.try_blackhole(at, limits, &context)),
            );
            let text = Some(obstacles.join("; "));
            if !obstacles.is_empty() && self.records[at].not_announced != text {
                self.edit(at).not_announced = text;
            }
        }
    }

    /// Returns the obstacles.
    fn try_flow_spec(&mut self, at: usize, limits: &FlowSpecLimits, context: &Context) -> Vec<String> {
        let verdicts = self
            .readings
            .get(&self.records[at].name)
            .map(|reading| reading.flow_spec.clone())
            .unwrap_or_default();
        for (position, verdict) in verdicts.iter().enumerate() {
            if let Err(why) = verdict
                && !self.records[at].unsafe_upstream.contains_key(&position)
            {
                self.edit(at).unsafe_upstream.insert(position, why.clone());
            }
        }
        let flood = self.records[at].clone();
        if flood.phase != MitigationPhase::Enforced || !self.needs_flow_spec(&flood, limits, context.now) {
            return Vec::new();
        }
        let (mut by_doubt, mut obstacles) = (BTreeMap::<_, Vec<_>>::new(), Vec::new());
        let own = self.escalations(&flood.protection_uid).filter(|(_, one)| one.parent == flood.name);
        let escalated: Vec<usize> =
            own.flat_map(|(_, one)| one.route.rules()).map(|(position, _)| *position).collect();
        let counted = self
            .escalations(&flood.protection_uid)
            .filter(|(record, _)| record.phase != MitigationPhase::Rejected);
        let mut room =
            (limits.max_rules as usize).saturating_sub(counted.map(|(_, one)| one.route.rules().len()).sum());
        for (position, (pattern, verdict)) in flood.patterns.iter().zip(verdicts).enumerate() {
            let (rules, vector) = (verdict.unwrap_or_default(), pattern.vector());
            match flood.unsafe_upstream.get(&position) {
                Some(why) => obstacles.push(format!("{vector}: {why}")),
                None if escalated.contains(&position) => {}
                None if rules.len() > room => {
                    obstacles.push(format!("{vector}: too many rules: raise spec.upstream.flowSpec.maxRules"))
                }
                None => {
                    room -= rules.len();
                    let is_certain =
                        pattern.is_unmistakable() || rules.iter().all(|rule| rule.source.is_some());
                    let doubt = (!is_certain && !limits.announces_uncertain).then_some(UNCERTAIN);
                    let doubt = doubt.or((!context.trusts(&flood)).then_some(ONE_WITNESS));
                    by_doubt.entry(doubt).or_default().extend(rules.into_iter().map(|rule| (position, rule)));
                }
            }
        }
        by_doubt
            .into_iter()
            .for_each(|(doubt, rules)| self.start(at, Route::FlowSpec(rules), doubt, context));
        obstacles
    }

    fn needs_flow_spec(&self, flood: &Mitigation, limits: &FlowSpecLimits, now: i64) -> bool {
        let threshold = limits.above_bits_per_second as f64;
        self.bits(flood, now) > NOTABLE * threshold && self.bits_to(flood, |_| true, now) > threshold
    }

    /// Returns the obstacle.
    fn try_blackhole(&mut self, at: usize, limits: &Blackhole, context: &Context) -> Option<String> {
        let (flood, threshold, now) =
            (self.records[at].clone(), limits.above_bits_per_second as f64, context.now);
        let is_overloaded = self.bits_to(&flood, |_| true, now) > threshold;
        let since = &mut self.readings.get_mut(&flood.name)?.overloaded_since;
        *since = since.or(Some(now)).filter(|_| is_overloaded);
        since.filter(|since| now - since >= BLACKHOLE_DELAY_MS)?;
        let others = self.escalations(&flood.protection_uid).filter(|(_, one)| one.route == Route::Blackhole);
        let others: Vec<&Mitigation> = others.map(|(record, _)| record).collect();
        let is_full = others.iter().filter(|one| one.phase != MitigationPhase::Rejected).count()
            >= limits.max_routes as usize;
        let obstacle = match flood.target {
            target if others.iter().any(|one| one.target == target) => return None,
            target if target.prefix_len() < target.max_prefix_len() => {
                Some("the flood is spread over a prefix")
            }
            target if !limits.cidrs.iter().any(|cidr| cidr.contains(&target)) => {
                Some("spec.upstream.blackhole.cidrs lacks the address")
            }
            target if context.network.is_infrastructure(target.addr()) => {
                Some("the address belongs to the cluster or a BGP peer")
            }
            _ => is_full.then_some("too many routes: raise spec.upstream.blackhole.maxRoutes"),
        };
        if obstacle.is_none() {
            let is_certain = |one: &Mitigation| {
                one.phase == MitigationPhase::Enforced
                    && context.trusts(one)
                    && one.patterns.iter().all(Pattern::is_unmistakable)
            };
            let doubt = if !limits.is_automatic || context.protection.mode == ProtectionMode::Approve {
                Some("a blackhole also drops the traffic of all clients")
            } else {
                (self.bits_to(&flood, is_certain, now) <= threshold)
                    .then_some("the traffic could come from clients, or only one node reports it")
            };
            self.start(at, Route::Blackhole, doubt, context);
        }
        obstacle.map(|why| format!("blackhole: {why}"))
    }

    /// `doubt` is the reason to wait for approval. The hold time doubles if the flood has outlasted an earlier escalation.
    fn start(&mut self, at: usize, route: Route, doubt: Option<&str>, context: &Context) {
        let (flood, duration, now) =
            (&self.records[at], context.upstream.duration.as_millis() as i64, context.now);
        let outlasted = self.records.iter().filter_map(|old| {
            let earlier = old
                .escalation
                .as_ref()
                .filter(|one| old.target == flood.target && one.route.vector() == route.vector())?;
            let ended = old.ended.filter(|ended| *ended >= old.deadline && old.is_approved)?;
            (now - ended < earlier.hold_ms).then_some(earlier.hold_ms)
        });
        let hold_ms = (2 * outlasted.max().unwrap_or_default()).clamp(duration, MAX_HOLD_FACTOR * duration);
        let record = flood.escalated(context.protection, route, hold_ms, now);
        self.edit(at).not_announced = None;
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
