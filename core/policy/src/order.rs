//! The order in which the filters of one hook run.

use std::cmp::Reverse;

use crate::filter::{Action, Filter, Match, Mode, Rule};

/// Orders filters of equal priority, so that a filter passes a packet only after the others could drop it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Role {
    /// It passes nothing, like a block list or a rate limit.
    Restriction,
    /// It passes only replies and the cluster's traffic, like a country block.
    RestrictionOfStrangers,
    /// It has rules that pass packets and rules that drop some, like a block list with an exception.
    RestrictionWithExceptions,
    /// It has rules that pass packets.
    Permission,
    /// It decides every packet of the interfaces that it selects, like an allow-list or the filter of a trusted VPN.
    Final,
    /// It decides every packet of every outward interface.
    FinalEverywhere,
}

impl Filter {
    /// Returns the key that sorts filters by descending priority, then by their role, and then by name.
    pub fn run_order(&self) -> impl Ord + use<'_> {
        (Reverse(self.priority), self.role(), &self.object.name)
    }

    fn role(&self) -> Role {
        let enforced = || self.spec_rules().iter().filter(|rule| rule.mode == Mode::Enforce);
        let passes = |rule: &Rule| matches!(rule.action, Action::Pass | Action::Redirect(_));
        let has_pass_rule = enforced().any(passes);
        let decides_everything = |rule: &Rule| {
            !rule.continues() && rule.action != Action::Next && rule.matches == Match::default()
        };
        let decides_the_rest = self.default_action != Action::Next || enforced().any(decides_everything);
        // Such a filter admits some sources to the later filters, and drops the others.
        let only_admits = !has_pass_rule
            && self.default_action != Action::Pass
            && enforced().any(|rule| rule.action == Action::Next);

        if decides_the_rest && !only_admits {
            if self.interfaces.outward { Role::FinalEverywhere } else { Role::Final }
        } else if has_pass_rule && enforced().any(|rule| rule.action.drops()) {
            Role::RestrictionWithExceptions
        } else if has_pass_rule {
            Role::Permission
        } else if self.allow_established || self.rules.first().is_some_and(passes) {
            Role::RestrictionOfStrangers
        } else {
            Role::Restriction
        }
    }
}
