//! The packets of a rule whose address sets have unknown contents.

use sluice_policy::Rule;
use sluice_policy::match_space::MatchSpace;

/// The packets that a rule may match, and those that it certainly matches.
pub(crate) struct Bounds {
    pub at_most: MatchSpace,
    pub at_least: MatchSpace,
}

impl Bounds {
    pub fn of(rule: &Rule) -> Bounds {
        Bounds { at_most: possible_packets(rule), at_least: certain_packets(rule) }
    }
}

pub(crate) fn possible_packets(rule: &Rule) -> MatchSpace {
    MatchSpace::at_most(&rule.matches, rule.later_fragments)
}

pub(crate) fn certain_packets(rule: &Rule) -> MatchSpace {
    MatchSpace::at_least(&rule.matches, rule.later_fragments)
}
