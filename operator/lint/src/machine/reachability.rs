//! Finds rules that cannot work, because earlier steps of their chain decide their packets.
//!
//! A filter by itself is also a chain. Its findings hold on every node, so they need no machine.

use sluice_policy::{Action, AttachMode, CLUSTER, Filter, Match, TcpFlags};

use super::Interface;
use super::chain::{Chain, Scope, Step, at_most};
use crate::match_space::{covers, everything, is_nothing, meet, overlap, shadowing};
use crate::traffic_class::{ACK, SYN, TCP, UDP, protocol};
use crate::warning::{Reason, Warning};

/// Limits the search for conflicts in one chain, which grows with the cube of its rules. The remaining rules get no such warning.
const MAX_COMPARISONS: usize = 1_000_000;
/// The number of rules that a message names.
const NAMED: usize = 5;

/// Returns the warnings whose cause is in the filter itself.
pub fn within(filter: &Filter) -> Vec<Warning> {
    let steps = Step::all_of(&[filter], &Interface::default());
    let mut warnings = Vec::new();
    let mut search = Search::default();
    let steps = &steps[..steps.partition_point(|step| !step.is_default())];
    for (index, step) in steps.iter().enumerate() {
        let (before, after, bounds) = (&steps[..index], &steps[index + 1..], step.bounds(Scope::AllPackets));
        let mut warn = |reason, message| warnings.push(step.warning(reason, message).1);
        if is_nothing(&bounds.at_most) {
            let message = "never matches: no packet can meet all of its conditions: split it into two rules, or remove it";
            warn(Reason::NeverMatches, message.to_owned());
        } else if let Some(by) = search.walk(step, before, Scope::AllPackets).decided_by {
            warn(
                Reason::Shadowed,
                format!("never matches: it is shadowed by {}: move it up, or remove it", names(&by)),
            );
        } else if !step.rule.continues() && !after.is_empty() && bounds.at_least == everything() {
            let after = names(&Vec::from_iter(after.iter().map(|step| step.rule.name.as_str())));
            let fix = "move it to the end, or remove them";
            warn(
                Reason::MatchesEverything,
                format!("matches every packet, so later rules are unreachable ({after}): {fix}"),
            );
            break;
        } else if let Some((effect, cause)) = search.conflict(step, before, before) {
            warn(Reason::PartlyShadowed, format!("{effect}, because {cause}"));
        }
    }
    warnings
}

/// Returns the warnings whose cause is in an earlier filter.
pub fn between<'a>(chain: &Chain<'a>) -> Vec<(&'a Filter, Warning)> {
    let steps = chain.all_steps();
    let mut search = Search::default();
    let warning = |(index, step): (usize, &Step<'a>)| {
        let earlier_filters = &steps[..steps.partition_point(|other| other.position < step.position)];
        let (effect, cause) = search.conflict(step, &steps[..index], earlier_filters)?;
        Some(step.warning(
            Reason::ShadowedByFilter,
            format!("{effect} on {}, because {cause}", chain.interface.name),
        ))
    };
    steps.iter().enumerate().filter_map(warning).collect()
}

#[derive(Default)]
struct Search {
    comparisons: usize,
}

/// The fate of a step's packets before they reach it.
struct Walk<'c, 'a> {
    /// The steps that give some of them the opposite verdict. Empty in the scope of all packets.
    opponents: Vec<&'c Step<'a>>,
    /// The rules that together decide all of them.
    decided_by: Option<Vec<&'c str>>,
}

impl Search {
    fn walk<'c, 'a>(&mut self, step: &Step, before: &'c [Step<'a>], scope: Scope) -> Walk<'c, 'a> {
        let (packets, mut opponents, mut deciding) = (&step.bounds(scope).at_most, Vec::new(), Vec::new());
        let own = &before[before.partition_point(|other| other.position < step.position)..];
        // Some of the packets have left this filter or hook, so its remaining steps are not certain to see them.
        let (mut left_filter, mut left_hook) = (None, None);
        let may_decide =
            |other: &&Step| !other.rule.continues() && meet(&other.bounds(scope).at_most, packets);
        for other in before.iter().filter(may_decide) {
            let is_own = other.position == step.position;
            if scope == Scope::NewConnections {
                self.comparisons += deciding.len() + own.len();
                let repeats =
                    (other.rule.action, &other.rule.matches) == (step.rule.action, &step.rule.matches);
                if self.comparisons > MAX_COMPARISONS || repeats && !other.is_established() {
                    break;
                }
                let both = overlap(packets, other.at_most());
                if shadowing(&both, &deciding).is_some() {
                    continue;
                }
                let exempts = |own: &Step| !is_own && !own.rule.continues() && covers(own.at_least(), &both);
                opponents.extend((opposes(other, step) && !own.iter().any(exempts)).then_some(other));
            }
            match other.rule.action {
                _ if other.is_established() && scope == Scope::NewConnections => {}
                Action::Next if !is_own => left_filter = Some(other.position),
                Action::Pass if other.hook != step.hook => left_hook = Some(other.hook),
                _ if left_filter == Some(other.position) || left_hook == Some(other.hook) => {}
                _ => deciding.push((&*other.rule, &other.bounds(scope).at_least)),
            }
        }
        // A ban is not the reason why a Pass is idle, if an earlier step passes the other sources.
        if step.rule.action == Action::Pass && deciding.iter().any(|(rule, _)| rule.action == Action::Pass) {
            opponents.retain(|other| !other.names_peers());
        }
        Walk { opponents, decided_by: shadowing(packets, &deciding) }
    }

    /// Returns the effect, and the cause with its fix, if one of the `suspects` defeats the step. They are a prefix of `before`.
    fn conflict(
        &mut self,
        step: &Step,
        before: &[Step],
        suspects: &[Step],
    ) -> Option<(&'static str, String)> {
        let is_implicit = step.rule.name == CLUSTER
            || step.is_established()
            || step.is_default() && step.rule.action == Action::Pass;
        self.comparisons += suspects.len();
        if is_implicit || !step.affects_verdicts() || self.comparisons > MAX_COMPARISONS {
            return None;
        }
        suspects.iter().find(|other| opposes(other, step) && meet(other.at_most(), step.at_most()))?;
        let (last, Walk { mut opponents, decided_by }) =
            (suspects.last()?, self.walk(step, before, Scope::NewConnections));
        opponents.retain(|other| other.position <= last.position);
        let mistake = opponents.iter().find(|other| is_mistake(other, step));
        let other = mistake.or(opponents.last().filter(|_| decided_by.is_some()))?;
        let effect = match decided_by.map(|_| self.walk(step, before, Scope::AllPackets).decided_by) {
            None => "misses some packets",
            Some(None) => "misses every new connection",
            Some(Some(_)) => "has no effect",
        };
        let verb = if other.rule.action == Action::Pass { "passes" } else { "drops" };
        Some((effect, format!("{} {verb} packets first: {}", other.describe(), fix(other, step))))
    }
}

/// A Pass skips only the filters of its own hook. Any filter may open single ports before an allow-list.
fn opposes(earlier: &Step, step: &Step) -> bool {
    match step.rule.action {
        Action::Next => false,
        Action::Pass => earlier.rule.action == Action::Drop,
        _ if earlier.rule.action != Action::Pass || earlier.hook != step.hook => false,
        _ if earlier.is_established() => limits_answered_clients(step),
        _ if earlier.rule.name == CLUSTER && earlier.position == step.position => false,
        _ => !step.decides_everything() || earlier.takes_a_family(),
    }
}

/// Whether the step limits packets that `allowEstablished` passes once the node has answered their sender.
fn limits_answered_clients(step: &Step) -> bool {
    let segments = Match { tcp_flags: Some(TcpFlags { set: ACK, unset: SYN }), ..protocol(TCP) };
    matches!(step.rule.action, Action::RateLimit(_))
        && step.rule.matches.patterns.connection.is_none()
        && [protocol(UDP), segments].iter().any(|flow| meet(&at_most(flow), step.at_most()))
}

/// A partial overlap is usually an intended exception. It is a mistake if an open port defeats a ban, if replies lift a limit, or
/// if only the names of two filters have decided their order.
fn is_mistake(earlier: &Step, step: &Step) -> bool {
    let is_unintended = if earlier.position == step.position {
        step.names_peers() && step.filter.default_action == Action::Drop
    } else {
        step.peers().is_some() || step.decides_everything() || earlier.filter.priority == step.filter.priority
    };
    earlier.is_established() || earlier.rule.action == Action::Pass && !earlier.names_peers() && is_unintended
}

fn fix(earlier: &Step, step: &Step) -> String {
    let name = &earlier.filter.object.name;
    let is_order_fixed = earlier.hook != step.hook || earlier.filter.attach == AttachMode::Offload;
    if earlier.is_established() && step.filter.allow_established {
        format!("move the rule to a filter of its own, with a higher priority than {name}")
    } else if earlier.position == step.position {
        format!("move it before {}", earlier.rule.name)
    } else if earlier.is_default() && earlier.rule.action == Action::Pass {
        format!("remove defaultAction: Pass from {name}")
    } else if is_order_fixed
        || earlier.rule.action == Action::Drop && step.filter.default_action == Action::Drop
    {
        format!("move the rule into {name}{}", if earlier.is_default() { "" } else { ", before that rule" })
    } else {
        format!("give this filter a higher priority than {name}")
    }
}

fn names(names: &[&str]) -> String {
    match names.len().checked_sub(NAMED) {
        Some(more) if more > 0 => format!("{} and {more} more", names[..NAMED].join(", ")),
        _ => names.join(", "),
    }
}
