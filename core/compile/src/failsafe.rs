//! Compiles the effect of the failsafe's ports on the rules.

use std::borrow::Cow;
use std::collections::BTreeSet;

use sluice_plan::{
    Failsafe, FailsafeEntry, FailsafeRules, FilterPart, NEVER_BANNED, NODE_SUBNETS, PortScope,
};
use sluice_policy::{Action, BLOCK_LIST, Filter, Hook, LaterFragments, PortRange, Ranges, Rule};

use crate::input::ClassInput;

/// What a rule does with a stranger's packet at a failsafe port.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AtFailsafe {
    /// The rule matches no such packet.
    Unreached,
    Applies,
    /// The rule passes or skips as usual, but does not count the packet.
    Steers,
    /// The failsafe overrides the rule, and the packet continues with the next one.
    Skipped,
}

/// Returns the rule with its effect. A rule that lists one failsafe port and has another in a range is split into two disjoint parts.
pub fn parts<'a>(
    filter: &Filter,
    rule: &'a Rule,
    ports: &[FailsafeEntry],
) -> Vec<(Cow<'a, Rule>, AtFailsafe)> {
    let reached = ports.iter().filter(|entry| can_match(rule, filter.hook, entry)).map(|entry| entry.port);
    let (meant, others): (BTreeSet<u16>, BTreeSet<u16>) =
        reached.partition(|port| filter.applies_at_failsafe(rule, *port));
    let otherwise = if matches!(rule.action, Action::Pass | Action::Next) {
        AtFailsafe::Steers
    } else {
        AtFailsafe::Skipped
    };

    let effect = match (meant.is_empty(), others.is_empty()) {
        (true, true) => AtFailsafe::Unreached,
        (false, true) => AtFailsafe::Applies,
        (true, false) => otherwise,
        (false, false) => {
            let meant = Ranges::numbers(meant.into_iter().map(u128::from));
            let listed =
                rule.local_ports(filter.hook).iter().map(|range| (range.first.into(), range.last.into()));
            let rest = with_local_ports(rule, filter.hook, &Ranges::of(listed).without(&meant));
            // Later fragments have no ports, so they would match both parts.
            let meant = Rule {
                later_fragments: LaterFragments::NoMatch,
                ..with_local_ports(rule, filter.hook, &meant)
            };
            return vec![(Cow::Owned(meant), AtFailsafe::Applies), (Cow::Owned(rest), otherwise)];
        }
    };
    vec![(Cow::Borrowed(rule), effect)]
}

/// Whether the rule's protocols and ports include the failsafe port.
fn can_match(rule: &Rule, hook: Hook, entry: &FailsafeEntry) -> bool {
    let protocols = &rule.matches.protocols;
    let ports = rule.local_ports(hook);
    let has_port = |range: &PortRange| (range.first..=range.last).contains(&entry.port);
    (protocols.is_empty() || protocols.contains(&entry.protocol))
        && (ports.is_empty() || ports.iter().any(has_port))
        && rule.matches.icmp.is_empty()
}

fn with_local_ports(rule: &Rule, hook: Hook, ports: &Ranges) -> Rule {
    let range = |&(first, last): &(u128, u128)| PortRange { first: first as u16, last: last as u16 };
    let ports = ports.spans().iter().map(range).collect();
    let mut rule = rule.clone();
    match hook {
        Hook::Xdp | Hook::TcIngress => rule.matches.destination_ports = ports,
        Hook::TcEgress => rule.matches.source_ports = ports,
    }
    rule
}

/// Returns the failsafe of the class. [`rules`] completes it.
pub fn of_class(input: &ClassInput) -> Failsafe {
    let mut failsafe = input.failsafe.clone();
    // Without a filter, every port is open anyway.
    if input.filters.is_empty() {
        failsafe.ports.iter_mut().for_each(|entry| entry.scope = PortScope::Sources);
    }
    failsafe
}

/// Returns the built-in address sets that the failsafe looks up.
pub fn sets(failsafe: &Failsafe, has_rules: bool) -> Vec<&'static str> {
    let has_scope = |scope| failsafe.ports.iter().any(|entry| entry.scope == scope);
    if has_scope(PortScope::Subnets) {
        vec![NEVER_BANNED, NODE_SUBNETS]
    } else if has_rules || has_scope(PortScope::Trusted) {
        vec![NEVER_BANNED]
    } else {
        Vec::new()
    }
}

/// Describes a plan in which some rule applies at the failsafe's ports.
pub fn rules(parts: &[FilterPart]) -> FailsafeRules {
    let block_list = parts.iter().find(|part| part.policy.name == BLOCK_LIST);
    FailsafeRules { blocks: block_list.map_or(0..0, |part| part.first..part.end) }
}
