//! Finds rules whose packets get the opposite verdict from an earlier filter.

use sluice_policy::{Action, AttachMode, CLUSTER, Filter};

use super::chain::{Chain, Step, at_most};
use crate::match_space::{and, meet};
use crate::shadow::{Deciding, covers, shadowing};
use crate::traffic_class::{TCP, UDP, acknowledged, protocol};
use crate::warning::{Reason, Warning};

/// Limits the work for one chain, which grows with the square of its rules. The remaining rules get no warning.
const MAX_COMPARISONS: usize = 1_000_000;

pub fn warnings<'a>(chain: &Chain<'a>) -> Vec<(&'a Filter, Warning)> {
    let (mut warnings, mut comparisons) = (Vec::new(), 0);
    for (index, step) in chain.steps.iter().enumerate() {
        let is_implicit = step.rule.name == CLUSTER || step.is_default() && step.rule.action == Action::Pass;
        if is_implicit || step.rule.action == Action::Next || comparisons > MAX_COMPARISONS {
            continue;
        }
        let found = Overlap::of(step, &chain.steps[..index], &mut comparisons);
        let message = found
            .and_then(|found| found.message(step, &chain.interface))
            .or_else(|| established(step, chain));
        warnings.extend(message.map(|message| step.warning(Reason::ShadowedByFilter, message)));
    }
    warnings
}

struct Overlap<'c, 'a> {
    /// The steps of earlier filters that give some of the packets the opposite verdict.
    opponents: Vec<&'c Step<'a>>,
    /// Earlier filters decide all of the packets.
    is_total: bool,
}

impl<'c, 'a> Overlap<'c, 'a> {
    fn of(step: &Step, before: &'c [Step<'a>], comparisons: &mut usize) -> Option<Overlap<'c, 'a>> {
        let (earlier, own) = before.split_at(before.partition_point(|other| other.position < step.position));
        *comparisons += earlier.len();
        earlier.iter().find(|other| opposes(other, step) && meet(other.at_most(), step.at_most()))?;
        let (mut opponents, mut deciding): (_, Vec<Deciding>) = (Vec::new(), Vec::new());
        // Some of the packets have left this filter or hook, so its remaining steps are not certain to see them.
        let (mut left_filter, mut left_hook) = (None, None);
        for other in
            earlier.iter().filter(|other| !other.rule.continues() && meet(other.at_most(), step.at_most()))
        {
            *comparisons += deciding.len() + own.len();
            if *comparisons > MAX_COMPARISONS
                || (other.rule.action, &other.rule.matches) == (step.rule.action, &step.rule.matches)
            {
                break;
            }
            // The intersection of two different patterns is unknown.
            let both = and(other.at_most(), step.at_most());
            let both = if both.iter().any(Option::is_some) { &both } else { step.at_most() };
            if shadowing(both, &deciding).is_some() {
                continue;
            }
            let is_exempt = || own.iter().any(|own| !own.rule.continues() && covers(own.at_least(), both));
            if opposes(other, step) && !is_exempt() {
                opponents.push(other);
            }
            match other.rule.action {
                Action::Next => left_filter = Some(other.position),
                Action::Pass if other.filter.hook != step.filter.hook => left_hook = Some(other.filter.hook),
                _ if left_filter == Some(other.position) || left_hook == Some(other.filter.hook) => {}
                _ => deciding.push((&other.rule, other.at_least())),
            }
        }
        // A ban is not the reason why a Pass is idle, if an earlier filter passes the other sources.
        if step.rule.action == Action::Pass && deciding.iter().any(|(rule, _)| rule.action == Action::Pass) {
            opponents.retain(|other| !other.names_sources());
        }
        Some(Overlap { opponents, is_total: shadowing(step.at_most(), &deciding).is_some() })
    }

    /// A partial overlap is usually an intended exception. It is a mistake if an open port defeats a ban, or if only the names
    /// of the filters have decided their order.
    fn message(&self, step: &Step, interface: &str) -> Option<String> {
        let is_mistake = |other: &&&Step| {
            other.rule.action == Action::Pass
                && !other.names_sources()
                && (step.rule.matches.sources.is_some()
                    || step.decides_everything()
                    || other.filter.priority == step.filter.priority)
        };
        let other =
            self.opponents.iter().find(is_mistake).or(self.opponents.last().filter(|_| self.is_total))?;
        let verb = if other.rule.action == Action::Pass { "passes" } else { "drops" };
        let effect = if self.is_total { "has no effect" } else { "misses some packets" };
        let name = &other.filter.object.name;
        let is_order_fixed =
            other.filter.hook != step.filter.hook || other.filter.attach == AttachMode::Offload;
        let fix = match is_order_fixed || verb == "drops" && step.filter.default_action == Action::Drop {
            true => format!("move the rule into {name}"),
            false => format!("give this filter a higher priority than {name}"),
        };
        Some(format!("{effect} on {interface}, because {} {verb} packets first: {fix}", other.describe()))
    }
}

/// A Pass skips only the filters of its own hook. Any filter may open single ports before an allow-list.
fn opposes(earlier: &Step, step: &Step) -> bool {
    if step.rule.action == Action::Pass {
        return earlier.rule.action == Action::Drop;
    }
    earlier.rule.action == Action::Pass
        && earlier.filter.hook == step.filter.hook
        && (!step.decides_everything() || earlier.takes_a_family())
}

/// Describes a rate limit that an earlier filter's `allowEstablished` lifts for every client that has been answered.
fn established(step: &Step, chain: &Chain) -> Option<String> {
    if !matches!(step.rule.action, Action::RateLimit(_)) || step.filter.allow_established {
        return None;
    }
    let mut earlier = chain.filters[..step.position].iter();
    let name =
        &earlier.find(|filter| filter.allow_established && filter.hook == step.filter.hook)?.object.name;
    [protocol(UDP), acknowledged(protocol(TCP))].iter().any(|flow| meet(&at_most(flow), step.at_most())).then(|| {
        format!(
            "misses some packets on {}, because allowEstablished of {name} passes packets first: give this filter a higher \
             priority than {name}",
            chain.interface
        )
    })
}
