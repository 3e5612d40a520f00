//! Warns about packets that are limited twice by the same key.
//!
//! Limits with different keys get no warning. A limit for each source and one for all sources are meant to be combined.

use sluice_policy::{Action, Filter, LimitKey, Mode, Rate, RateLimit, Rule};
use sluice_problem::Reason;

use crate::bounds::Bounds;
use crate::shadowing::{TerminalRule, shadowing};
use crate::warning::Warning;

/// An enforced rule with the action RateLimit.
struct LimitRule<'a> {
    rule: &'a Rule,
    limit: RateLimit,
    bounds: &'a Bounds,
}

/// `bounds` has the packets of each rule.
pub(crate) fn warnings(filter: &Filter, bounds: &[Bounds]) -> Vec<Warning> {
    if filter.mode == Mode::Audit {
        return Vec::new();
    }
    let mut warnings = Vec::new();
    let mut terminal_rules = Vec::new();
    let mut earlier_limits = Vec::new();
    for (rule, bounds) in filter.rules.iter().zip(bounds) {
        if !rule.continues() {
            terminal_rules.push(TerminalRule { rule, packets: &bounds.at_least });
        }
        if rule.mode == Mode::Enforce
            && let Action::RateLimit(limit) = rule.action
        {
            let current = LimitRule { rule, limit, bounds };
            warnings.extend(
                earlier_limits.iter().find_map(|earlier| overlap_warning(earlier, &current, &terminal_rules)),
            );
            earlier_limits.push(current);
        }
    }
    warnings
}

fn overlap_warning(
    earlier: &LimitRule,
    later: &LimitRule,
    terminal_rules: &[TerminalRule],
) -> Option<Warning> {
    if earlier.limit.per != later.limit.per {
        return None;
    }
    let limited_twice = earlier.bounds.at_most.intersection(&later.bounds.at_most);
    if limited_twice.is_empty() || shadowing(&limited_twice, terminal_rules).is_some() {
        return None;
    }
    let per = key_name(later.limit.per);
    let is_redundant = earlier.bounds.at_least.covers(&later.bounds.at_most)
        && is_at_least_as_strict(&earlier.limit, &later.limit);
    let message = if is_redundant {
        format!(
            "never drops: the earlier {} already limits each {per} to this rate or less: lower the rate, or remove \
             the rule",
            earlier.rule.name
        )
    } else {
        format!(
            "limits packets that {} also limits, both per {per}, so the lower rate applies to them: make the matches \
             disjoint, or use different keys",
            earlier.rule.name
        )
    };
    Some(Warning { rule: Some(later.rule.name.clone()), reason: Reason::OverlappingRateLimits, message })
}

/// Whether all traffic that passes the first limit also passes the second.
fn is_at_least_as_strict(first: &RateLimit, second: &RateLimit) -> bool {
    // Multiplying each amount by the other rate's period compares the rates without a division.
    let scaled = |rate: Rate, other: Rate| u128::from(rate.amount()) * u128::from(other.seconds());
    first.rate.counts_bytes() == second.rate.counts_bytes()
        && scaled(first.rate, second.rate) <= scaled(second.rate, first.rate)
        && first.burst <= second.burst
}

fn key_name(per: LimitKey) -> String {
    match per {
        LimitKey::Rule => "rule".to_owned(),
        LimitKey::Source => "source".to_owned(),
        LimitKey::SourcePrefix { v4, v6 } => format!("source prefix (/{v4}, /{v6})"),
        LimitKey::Destination => "destination".to_owned(),
        LimitKey::SourceMac => "source MAC".to_owned(),
    }
}
