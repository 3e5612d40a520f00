//! Chooses the rules that are worth generating code for.

use sluice_abi::{Config, FIRST_PROBE_PORT, Feature, GUE_PORT, MAX_STRAIGHT, PROTOCOL_PORTS};
use sluice_plan::NodePlan;

use super::rule::{Action, Rule, Shape, Test};
use super::{from_inline, from_tables};
use crate::load::spec::LoadSpec;

/// Beyond this many rules or comparisons, the table lookups of the compiled program are faster.
const MAX_RULES: usize = MAX_STRAIGHT;
const MAX_COST: usize = 160;

/// Returns the rules for one shape of packet, of which the last matches everything. Returns `None` if all packets should defer.
///
/// A packet that defers is parsed twice. If that would be the fate of ordinary traffic, only the rules of mitigations are kept,
/// because a flood then makes up most of the packets.
pub fn rules(plan: &NodePlan, spec: &LoadSpec, config: &Config, shape: Shape) -> Option<Vec<Rule>> {
    let mut rules = within_budget(candidates(plan, spec, config, shape));
    if config.has(Feature::Marks) {
        // The compiled program writes the mark of packets that pass.
        let passing = rules.iter_mut().filter(|(_, rule)| matches!(rule.action, Action::Pass(_)));
        passing.for_each(|(_, rule)| rule.action = Action::Defer);
    }
    if rules.last()?.1.action == Action::Defer {
        let mitigations = plan.filters.parts.iter().filter(|part| part.is_mitigation());
        let end = mitigations.map(|part| usize::from(part.end)).max().unwrap_or(0);
        let last = rules.iter().rposition(|(entry, rule)| *entry < end && rule.action != Action::Defer)?;
        rules.truncate(last + 1);
        rules.push((end, Rule::always(Action::Defer)));
    }
    Some(special_ports(config, shape).into_iter().chain(rules.into_iter().map(|(_, rule)| rule)).collect())
}

/// Yields each rule that can match the shape, with the number of its entry. The last one matches everything.
fn candidates<'a>(
    plan: &'a NodePlan,
    spec: &'a LoadSpec,
    config: &'a Config,
    shape: Shape,
) -> impl Iterator<Item = (usize, Rule)> + 'a {
    let rules: Box<dyn Iterator<Item = (usize, Rule)>> = if !config.has(Feature::Entries) {
        Box::new(std::iter::empty())
    } else if config.has(Feature::Straight) {
        Box::new(from_inline::rules(config, shape))
    } else {
        Box::new(from_tables::rules(&plan.filters.tables, &spec.entry_slots, config, shape))
    };
    rules.chain([(usize::MAX, Rule::always(Action::Pass(None)))])
}

/// Takes rules up to the first that matches everything. A rule that defers replaces those that exceed the budget.
fn within_budget(candidates: impl Iterator<Item = (usize, Rule)>) -> Vec<(usize, Rule)> {
    let (mut rules, mut cost): (Vec<(usize, Rule)>, usize) = (Vec::new(), 0);
    for (entry, rule) in candidates {
        if rule.tests.is_empty() {
            rules.push((entry, rule));
            break;
        }
        // Every mitigation begins with the same rule for the cluster's addresses, and only the first can match.
        if rules.iter().any(|(_, earlier)| earlier.tests == rule.tests) {
            continue;
        }
        cost += rule.tests.iter().map(Test::cost).sum::<usize>();
        if rules.len() == MAX_RULES || cost > MAX_COST {
            rules.push((entry, Rule::always(Action::Defer)));
            break;
        }
        rules.push((entry, rule));
    }
    rules
}

/// Defers packets to the ports that come before the rules: those of the failsafe, of GUE and of health check replies.
fn special_ports(config: &Config, shape: Shape) -> Option<Rule> {
    let has_balancer = config.has(Feature::Balancer);
    let kept =
        config.failsafe_ports.iter().filter(|kept| kept.protocol == shape.protocol()).map(|kept| kept.port);
    let udp = PROTOCOL_PORTS.into_iter().chain(has_balancer.then_some(GUE_PORT)).filter(|_| !shape.is_tcp);
    let probes = (FIRST_PROBE_PORT..=u16::MAX).filter(|_| has_balancer);
    let mut ports: Vec<u128> = kept.chain(udp).chain(probes).map(u128::from).collect();
    ports.sort_unstable();
    ports.dedup();
    let runs = ports.chunk_by(|port, next| port + 1 == *next).map(|run| run[0]..=run[run.len() - 1]);
    let test = Test::Ranges(shape.destination_port(), runs.collect());
    (!ports.is_empty()).then(|| Rule { tests: vec![test], action: Action::Defer })
}
