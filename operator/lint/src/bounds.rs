//! The packets of a rule whose address sets have unknown contents.

use sluice_policy::Rule;
use sluice_policy::match_space::{Field, MatchSpace};

/// The packets that a rule may match, and those that it certainly matches.
pub(crate) struct Bounds {
    pub at_most: MatchSpace,
    pub at_least: MatchSpace,
}

impl Bounds {
    pub fn of(rule: &Rule) -> Bounds {
        let at_most = possible_packets(rule);
        let has_sets = rule.matches.sets().next().is_some();
        let at_least = if has_sets { certain_packets(rule) } else { at_most.clone() };
        Bounds { at_most, at_least }
    }
}

/// The lowest and highest value of the fields in which the rules of a long list differ. Comparing two hulls is much faster than
/// comparing their packets.
pub(crate) struct Hull([(u128, u128); HULL_FIELDS.len()]);

const HULL_FIELDS: [Field; 3] = [Field::Source, Field::Destination, Field::DestinationPort];

impl Hull {
    pub fn of(packets: &MatchSpace) -> Hull {
        Hull(HULL_FIELDS.map(|field| {
            let spans = packets.parts().flat_map(|(_, product)| product[field].spans());
            spans.fold((u128::MAX, 0), |(lowest, highest), &(first, last)| {
                (lowest.min(first), highest.max(last))
            })
        }))
    }

    /// Returns false only if the packets do not meet.
    pub fn meets(&self, other: &Hull) -> bool {
        self.0
            .iter()
            .zip(&other.0)
            .all(|((first, last), (other_first, other_last))| first <= other_last && other_first <= last)
    }
}

pub(crate) fn possible_packets(rule: &Rule) -> MatchSpace {
    MatchSpace::at_most(&rule.matches, rule.later_fragments)
}

pub(crate) fn certain_packets(rule: &Rule) -> MatchSpace {
    MatchSpace::at_least(&rule.matches, rule.later_fragments)
}
