//! Finds rules that cannot work, because earlier steps of their chain decide their packets.
//!
//! A filter by itself is also a chain. Its findings hold on every node, so they need no machine.

use sluice_policy::match_space::MatchSpace;
use sluice_policy::{Action, AttachMode, CLUSTER, Filter, Hook, Match, TcpFlags, short_list};
use sluice_problem::Reason;

use super::Interface;
use super::chain::{Chain, Scope, Step, at_most};
use crate::bounds::Hull;
use crate::shadowing::{TerminalRule, shadowing};
use crate::traffic_class::{ACK, SYN, TCP, UDP, protocol};
use crate::warning::Warning;

/// Limits the search for conflicts in one chain, which grows with the cube of its rules. The remaining rules get no such warning.
const MAX_COMPARISONS: usize = 1_000_000;
/// The number of rules that a message names.
const MAX_NAMED_RULES: usize = 5;

/// Returns the warnings whose cause is in the filter itself.
pub fn within(filter: &Filter) -> Vec<Warning> {
    let mut steps = Step::all_of(&[filter], &Interface::default());
    steps.retain(|step| !step.is_default());
    let mut search = Search::default();
    let mut warnings = Vec::new();
    let hulls = Vec::from_iter(steps.iter().map(|step| Hull::of(&step.bounds(Scope::AllPackets).at_most)));
    for (index, step) in steps.iter().enumerate() {
        let before = &steps[..index];
        let near =
            before.iter().zip(&hulls).filter(|(_, hull)| hull.meets(&hulls[index])).map(|(other, _)| other);
        let after = &steps[index + 1..];
        let bounds = step.bounds(Scope::AllPackets);
        let mut warn = |reason, message| {
            let (_, warning) = step.warning(reason, message);
            warnings.push(warning);
        };

        if bounds.at_most.is_empty() {
            let message = "never matches: no packet can meet all of its conditions: split it into two rules, or remove it";
            warn(Reason::NeverMatches, message.to_owned());
        } else if let Some(rules) = shadowing_rules(step, near) {
            let rules = short_list(&rules, MAX_NAMED_RULES, ", ");
            warn(
                Reason::Shadowed,
                format!("never matches: it is shadowed by {rules}: move it up, or remove it"),
            );
        } else if !step.rule.continues() && !after.is_empty() && bounds.at_least == MatchSpace::everything() {
            let unreachable: Vec<&str> = after.iter().map(|step| step.rule.name.as_str()).collect();
            let unreachable = short_list(&unreachable, MAX_NAMED_RULES, ", ");
            let fix = "move it to the end, or remove them";
            warn(
                Reason::MatchesEverything,
                format!("matches every packet, so later rules are unreachable ({unreachable}): {fix}"),
            );
            break;
        } else if let Some(Conflict { effect, cause }) = search.conflict(step, before, before) {
            warn(Reason::PartlyShadowed, format!("{effect}, because {cause}"));
        }
    }
    warnings
}

/// Returns the warnings whose cause is in an earlier filter.
pub fn between<'a>(chain: &Chain<'a>) -> Vec<(&'a Filter, Warning)> {
    let steps = chain.all_steps();
    let mut search = Search::default();
    let mut warnings = Vec::new();
    for (index, step) in steps.iter().enumerate() {
        let filter_start = steps.partition_point(|other| other.position < step.position);
        if let Some(Conflict { effect, cause }) =
            search.conflict(step, &steps[..index], &steps[..filter_start])
        {
            let message = format!("{effect} on {}, because {cause}", chain.interface.name);
            warnings.push(step.warning(Reason::ShadowedByFilter, message));
        }
    }
    warnings
}

/// The two parts of a message about a step that an earlier one defeats.
struct Conflict {
    effect: &'static str,
    /// It includes the fix.
    cause: String,
}

/// A search for conflicts. It counts its work towards [`MAX_COMPARISONS`].
#[derive(Default)]
struct Search {
    comparisons: usize,
}

/// The fate of a step's new connections before they reach it.
struct Walk<'c, 'a> {
    /// The steps that give some of them the opposite verdict.
    opponents: Vec<&'c Step<'a>>,
    /// Earlier steps together decide all of them.
    is_fully_decided: bool,
}

/// The earlier rules whose packets are certain not to reach a step.
#[derive(Default)]
struct DecidingRules<'c> {
    rules: Vec<TerminalRule<'c>>,
    /// The position of a filter that some of the packets have left. Its remaining steps are not certain to see them.
    skipped_filter: Option<usize>,
    /// The same for a hook.
    skipped_hook: Option<Hook>,
}

impl<'c> DecidingRules<'c> {
    /// Adds a terminal step, unless its packets can still reach `step`. The steps must be added in their order.
    fn add(&mut self, earlier: &'c Step<'_>, step: &Step, scope: Scope) {
        if earlier.rule.action == Action::Next && earlier.position != step.position {
            self.skipped_filter = Some(earlier.position);
        } else if earlier.rule.action == Action::Pass && earlier.hook != step.hook {
            self.skipped_hook = Some(earlier.hook);
        } else if self.skipped_filter != Some(earlier.position) && self.skipped_hook != Some(earlier.hook) {
            self.rules.push(TerminalRule { rule: &earlier.rule, packets: &earlier.bounds(scope).at_least });
        }
    }
}

/// Returns the names of earlier rules that together decide all packets of `step`, including replies and fragments.
fn shadowing_rules<'c, 'a: 'c>(
    step: &Step,
    before: impl IntoIterator<Item = &'c Step<'a>>,
) -> Option<Vec<&'c str>> {
    let packets = &step.bounds(Scope::AllPackets).at_most;
    let mut deciding = DecidingRules::default();
    for other in before {
        if !other.rule.continues() && other.bounds(Scope::AllPackets).at_most.meets(packets) {
            deciding.add(other, step, Scope::AllPackets);
        }
    }
    shadowing(packets, &deciding.rules)
}

impl Search {
    /// Follows the new connections of `step` through the steps `before` it.
    fn walk<'c, 'a>(&mut self, step: &Step, before: &'c [Step<'a>]) -> Walk<'c, 'a> {
        let packets = step.at_most();
        let filter_start = before.partition_point(|other| other.position < step.position);
        let same_filter = &before[filter_start..];
        let mut opponents = Vec::new();
        let mut deciding = DecidingRules::default();

        for other in before {
            if other.rule.continues() || !other.at_most().meets(packets) {
                continue;
            }

            self.comparisons += deciding.rules.len() + same_filter.len();
            // If the step repeats an earlier rule, that rule already gives its packets the intended verdict.
            if self.comparisons > MAX_COMPARISONS || is_repeated_by(other, step) {
                break;
            }

            let shared = packets.overlap(other.at_most());
            let is_already_decided = shadowing(&shared, &deciding.rules).is_some();
            if is_already_decided {
                continue;
            }

            // If the step's own filter decides these packets first, an earlier filter takes nothing from the step.
            let is_in_same_filter = other.position == step.position;
            if opposes(other, step) && (is_in_same_filter || !decides_all(same_filter, &shared)) {
                opponents.push(other);
            }
            // `allowEstablished` decides no new connection.
            if !other.is_established() {
                deciding.add(other, step, Scope::NewConnections);
            }
        }

        // If an earlier Pass takes the other sources, a Drop of listed peers is not the reason why this Pass gets no packets.
        let has_earlier_pass = deciding.rules.iter().any(|terminal| terminal.rule.action == Action::Pass);
        if step.rule.action == Action::Pass && has_earlier_pass {
            opponents.retain(|other| !other.names_peers());
        }
        Walk { opponents, is_fully_decided: shadowing(packets, &deciding.rules).is_some() }
    }

    /// Returns a conflict if one of the `suspects` defeats the step. They are a prefix of `before`.
    fn conflict(&mut self, step: &Step, before: &[Step], suspects: &[Step]) -> Option<Conflict> {
        let is_implicit = step.rule.name == CLUSTER
            || step.is_established()
            || (step.is_default() && step.rule.action == Action::Pass);
        self.comparisons += suspects.len();
        if is_implicit || !step.affects_verdicts() || self.comparisons > MAX_COMPARISONS {
            return None;
        }
        if !suspects.iter().any(|other| opposes(other, step) && other.at_most().meets(step.at_most())) {
            return None;
        }

        let last_suspect = suspects.last()?;
        let Walk { mut opponents, is_fully_decided: misses_all_connections } = self.walk(step, before);
        opponents.retain(|other| other.position <= last_suspect.position);
        let culprit = match opponents.iter().find(|other| is_mistake(other, step)) {
            Some(mistake) => mistake,
            None if misses_all_connections => opponents.last()?,
            None => return None,
        };

        let effect = if !misses_all_connections {
            "misses some packets"
        } else if shadowing_rules(step, before).is_some() {
            "has no effect"
        } else {
            "misses every new connection"
        };
        let verb = if culprit.rule.action == Action::Pass { "passes" } else { "drops" };
        let cause = format!("{} {verb} packets first: {}", culprit.describe(), fix(culprit, step));
        Some(Conflict { effect, cause })
    }
}

/// Whether `step` has the same action and match as the earlier rule.
fn is_repeated_by(earlier: &Step, step: &Step) -> bool {
    !earlier.is_established()
        && earlier.rule.action == step.rule.action
        && earlier.rule.matches == step.rule.matches
}

/// Whether one of the steps decides all of the packets.
fn decides_all(steps: &[Step], packets: &MatchSpace) -> bool {
    steps.iter().any(|step| !step.rule.continues() && step.at_least().covers(packets))
}

/// Whether the earlier step's verdict works against `step`.
fn opposes(earlier: &Step, step: &Step) -> bool {
    match step.rule.action {
        Action::Next => false,
        Action::Pass => earlier.rule.action.drops(),
        _ => passes_in_spite_of(earlier, step),
    }
}

/// Whether the earlier step passes packets on which `step` is meant to act.
fn passes_in_spite_of(earlier: &Step, step: &Step) -> bool {
    // A Pass skips only the filters of its own hook.
    if earlier.rule.action != Action::Pass || earlier.hook != step.hook {
        return false;
    }
    if earlier.is_established() {
        return limits_answered_clients(step);
    }
    if earlier.rule.name == CLUSTER && earlier.position == step.position {
        return false;
    }
    if step.filter.interfaces.outward
        && step.filter.default_action.drops()
        && trusts_its_interfaces(earlier.filter)
    {
        return false;
    }
    // Any filter may open single ports before an allow-list.
    !step.decides_everything() || earlier.matches_whole_family()
}

/// Whether the filter exists only to pass packets on the interfaces that it selects.
fn trusts_its_interfaces(filter: &Filter) -> bool {
    let only_passes = filter.rules.iter().all(|rule| rule.action == Action::Pass);
    !filter.interfaces.outward && !filter.default_action.drops() && only_passes
}

/// Whether the step limits packets that `allowEstablished` passes once the node has answered their sender.
fn limits_answered_clients(step: &Step) -> bool {
    let segments = Match { tcp_flags: Some(TcpFlags { set: ACK, unset: SYN }), ..protocol(TCP) };
    matches!(step.rule.action, Action::RateLimit(_))
        && step.rule.matches.patterns.connection.is_none()
        && [protocol(UDP), segments].iter().any(|flow| at_most(flow).meets(step.at_most()))
}

/// Whether the overlap of two opposing steps is probably unintended.
///
/// A partial overlap is usually an intended exception. It is a mistake if an open port defeats a ban, if replies lift a limit, or
/// if only the names of two filters have decided their order.
fn is_mistake(earlier: &Step, step: &Step) -> bool {
    let is_unintended = if earlier.position == step.position {
        step.names_peers() && step.filter.default_action.drops()
    } else {
        step.peers().is_some() || step.decides_everything() || earlier.filter.priority == step.filter.priority
    };
    let passes_everybody = earlier.rule.action == Action::Pass && !earlier.names_peers();
    earlier.is_established() || (passes_everybody && is_unintended)
}

/// Returns the advice that ends a message about the two steps.
fn fix(earlier: &Step, step: &Step) -> String {
    let name = &earlier.filter.object.name;
    let is_order_fixed = earlier.hook != step.hook || earlier.filter.attach == AttachMode::Offload;
    let is_drop_before_allow_list = earlier.rule.action.drops() && step.filter.default_action.drops();
    if earlier.is_established() && step.filter.allow_established {
        // A filter that only drops runs before the others of its priority.
        match earlier.filter.priority {
            ..=0 => "move the rule to a filter of its own".to_owned(),
            priority => format!("move the rule to a filter of its own, with the priority {priority}"),
        }
    } else if earlier.position == step.position {
        format!("move it before {}", earlier.rule.name)
    } else if earlier.is_default() && earlier.rule.action == Action::Pass {
        format!("remove defaultAction: Pass from {name}")
    } else if is_order_fixed || is_drop_before_allow_list {
        format!("move the rule into {name}{}", if earlier.is_default() { "" } else { ", before that rule" })
    } else {
        format!("give this filter a higher priority than {name}")
    }
}
