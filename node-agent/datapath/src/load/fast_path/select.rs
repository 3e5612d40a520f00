//! Chooses the rules that are worth generating code for.

use std::collections::BTreeSet;

use sluice_abi::fast_path::Decision;
use sluice_abi::shape::Shape;
use sluice_abi::{Config, Feature, MAX_STRAIGHT, handover};
use sluice_plan::NodePlan;

use super::rule::{Action, Established, Rule, Test};
use super::taken::Taken;
use super::{from_inline, from_tables};
use crate::load::spec::LoadSpec;

/// Beyond this many rules or comparisons, the table lookups of the pipeline are faster.
const MAX_RULES: usize = MAX_STRAIGHT;
const MAX_COST: usize = 160;
/// Each flow lookup is a copy of a large compiled step.
const MAX_FLOW_LOOKUPS: usize = 4;
const END: u16 = handover::END as u16;

/// Returns the rules for a shape of packet. No packet gets past the last one. Returns `None` if all packets should defer.
///
/// A packet that defers is parsed twice. If ordinary traffic would defer, only the rules of mitigations are kept, because a
/// flood then makes up most of the packets. An unusual shape gets code only if a rule or an armed rule can drop its packets.
pub fn rules(
    plan: &NodePlan,
    spec: &LoadSpec,
    config: &Config,
    taken: &Taken,
    shape: Shape,
) -> Option<Vec<Rule>> {
    let mut rules = reachable(candidates(plan, spec, config, shape), END);
    let defers = rules.iter().any(|rule| rule.action == Action::Defer && rule.tests.is_empty());
    if defers {
        let mitigations = plan.filters.parts.iter().filter(|part| part.spares_flows);
        let mitigations_end = mitigations.map(|part| part.end).max().unwrap_or(0);
        rules = reachable(rules.into_iter(), mitigations_end);
    }
    let drops =
        rules.iter().any(|rule| matches!(rule.action, Action::Drop | Action::Reject | Action::Challenge));
    let is_common = shape.is_ordinary() || (config.has(Feature::Standby) && shape.is_defended());
    let is_worth_code = drops || (is_common && !defers);
    if !is_worth_code {
        return None;
    }
    Some(taken.rule(shape).into_iter().chain(rules).collect())
}

/// Yields each rule that can match the shape. The last one matches everything.
fn candidates<'a>(
    plan: &'a NodePlan,
    spec: &'a LoadSpec,
    config: &'a Config,
    shape: Shape,
) -> impl Iterator<Item = Rule> + 'a {
    let rules: Box<dyn Iterator<Item = Rule>> = if !config.has(Feature::Entries) {
        Box::new(std::iter::empty())
    } else if config.has(Feature::Straight) {
        Box::new(from_inline::rules(config, shape))
    } else {
        Box::new(from_tables::rules(&plan.filters.tables, &spec.entry_slots, config, shape))
    };
    let rules = rules.map(move |rule| with_rejection(rule, plan, shape));
    let rules = rules.filter_map(move |rule| with_established(rule, spec, config, shape));
    rules.chain([Rule::always(END, Action::End)])
}

/// Gives the rule the action Reject if its entry answers packets of this shape.
fn with_rejection(mut rule: Rule, plan: &NodePlan, shape: Shape) -> Rule {
    if rule.action != Action::Drop || shape.is_later() || !plan.filters.tables.rejects.contains(&rule.entry) {
        return rule;
    }
    if rule.has_state() {
        // The pipeline would repeat the rule's tests, and the retry test must not see a packet twice.
        rule.defer();
    } else {
        rule.action = Action::Reject;
    }
    rule
}

/// Moves the test of `allowEstablished` from its own entry to the later rules whose effect depends on it.
///
/// Returns `None` for a rule whose test has moved.
fn with_established(mut rule: Rule, spec: &LoadSpec, config: &Config, shape: Shape) -> Option<Rule> {
    let established_entry = config.established_entry;
    if let Some(&slot) = spec.entry_slots.get(established_entry as usize) {
        if rule.established != Established::Ignored {
            return None;
        }
        let is_unaffected = rule.action == Action::Defer || (rule.action == Action::Pass && rule.is_final());
        if u64::from(rule.entry) > established_entry && !is_unaffected {
            rule.established = Established::Exempt(Decision::new(established_entry as u32, slot));
        }
    }
    if rule.established != Established::Ignored && !shape.is_defended() {
        rule.defer();
    }
    Some(rule)
}

/// Returns the rules that a packet can reach. A rule that defers replaces each rule from entry `end` on, or beyond the budget.
fn reachable(candidates: impl Iterator<Item = Rule>, end: u16) -> Vec<Rule> {
    let mut rules: Vec<Rule> = Vec::new();
    let mut budget = Budget::default();
    // The entries at which earlier rules continue.
    let mut targets = BTreeSet::from([0]);
    for mut rule in candidates {
        let is_target = targets.first().is_some_and(|first| *first <= rule.entry);
        targets.retain(|target| *target > rule.entry);
        let is_reachable = is_target || rules.last().is_some_and(Rule::falls_through);
        if !is_reachable {
            if targets.is_empty() {
                break;
            }
            continue;
        }
        if rule.action != Action::End {
            let is_generated = rule.entry < end && budget.try_charge(&rule, &rules);
            if !is_generated {
                rule = Rule::always(rule.entry, Action::Defer);
            }
        }
        if let Action::Skip(_, target) = rule.action {
            targets.insert(target);
        }
        rules.push(rule);
    }
    rules
}

#[derive(Default)]
struct Budget {
    rules: usize,
    cost: usize,
}

impl Budget {
    /// Charges the rule to the budget, and returns whether it still fits.
    fn try_charge(&mut self, rule: &Rule, earlier: &[Rule]) -> bool {
        // Every mitigation begins with the same test for the cluster's addresses, whose result is cached.
        let is_cached = matches!(rule.tests[..], [Test::Sets(..)])
            && earlier.iter().any(|other| other.tests == rule.tests);
        let flow_lookups: usize = earlier.iter().chain([rule]).map(Rule::flow_lookups).sum();
        if flow_lookups > MAX_FLOW_LOOKUPS {
            return false;
        }
        if is_cached {
            self.cost += 1;
        } else if rule.falls_through() {
            self.rules += 1;
            self.cost += rule.tests.iter().map(Test::cost).sum::<usize>();
        }
        self.rules <= MAX_RULES && self.cost <= MAX_COST
    }
}
