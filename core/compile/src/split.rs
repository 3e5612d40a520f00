//! Rewrites a filter's rules into the form that the tables can hold.
//!
//! Dimensions are ANDed, but a rule matches its prefixes or its sets. A side with both is therefore split into two adjacent,
//! disjoint entries: the prefixes, and the sets minus the prefixes.

use std::borrow::Cow;

use sluice_plan::FailsafeEntry;
use sluice_plan::protocol::{TCP, UDP};
use sluice_policy::{Filter, Match, PortRange, PrefixSet, Rule, TcpFlags};

use crate::failsafe::{self, AtFailsafe};

/// A filter's rules as the tables need them: split into disjoint parts, and with the fields that patterns imply.
pub struct Split<'a> {
    pub filter: &'a Filter,
    pub rules: Vec<Part<'a>>,
}

pub struct Part<'a> {
    /// The position of the rule in its filter.
    pub position: usize,
    pub rule: Cow<'a, Rule>,
    pub at_failsafe: AtFailsafe,
}

impl<'a> Split<'a> {
    pub fn new(filter: &'a Filter, failsafe_ports: &[FailsafeEntry]) -> Split<'a> {
        let mut rules = Vec::with_capacity(filter.rules.len());
        for (position, rule) in filter.rules.iter().enumerate() {
            for (by_ports, at_failsafe) in failsafe::parts(filter, rule, failsafe_ports) {
                for part in parts(by_ports) {
                    rules.push(Part { position, rule: with_implied_fields(part), at_failsafe });
                }
            }
        }
        Split { filter, rules }
    }

    pub fn applies_at_failsafe(&self) -> bool {
        self.rules.iter().any(|part| part.at_failsafe == AtFailsafe::Applies)
    }
}

/// Whether the source or destination of a split rule needs its addresses looked up. One that only names address sets does not.
pub fn has_prefix_condition(side: &Option<PrefixSet>) -> bool {
    let Some(PrefixSet { v4, v6, sets, except_v4, except_v6 }) = side else { return false };
    sets.is_empty() || !v4.is_empty() || !v6.is_empty() || !except_v4.is_empty() || !except_v6.is_empty()
}

fn parts(rule: Cow<'_, Rule>) -> Vec<Cow<'_, Rule>> {
    let sources = sides(rule.matches.sources.as_ref());
    let destinations = sides(rule.matches.destinations.as_ref());
    if sources.len() == 1 && destinations.len() == 1 {
        return vec![rule];
    }
    let mut parts = Vec::new();
    for source in &sources {
        for destination in &destinations {
            let matches =
                Match { sources: source.clone(), destinations: destination.clone(), ..rule.matches.clone() };
            parts.push(Cow::Owned(Rule { matches, ..Rule::clone(&rule) }));
        }
    }
    parts
}

/// Splits the source or destination of a rule into one or two disjoint parts.
fn sides(side: Option<&PrefixSet>) -> Vec<Option<PrefixSet>> {
    let Some(side) = side else { return vec![None] };
    if side.sets.is_empty() || (side.v4.is_empty() && side.v6.is_empty()) {
        return vec![Some(side.clone())];
    }
    let PrefixSet { v4, v6, sets: _, except_v4, except_v6 } = side.clone();
    let prefixes = PrefixSet { sets: Vec::new(), ..side.clone() };
    let sets = PrefixSet {
        v4: Vec::new(),
        v6: Vec::new(),
        sets: side.sets.clone(),
        except_v4: [except_v4, v4].concat(),
        except_v6: [except_v6, v6].concat(),
    };
    vec![Some(prefixes), Some(sets)]
}

/// Adds the fields that a rule's patterns imply. The tables then keep other packets from the programs, and apply `laterFragments`.
fn with_implied_fields(mut rule: Cow<'_, Rule>) -> Cow<'_, Rule> {
    if rule.matches.patterns.dns.is_some() {
        let matches = &mut rule.to_mut().matches;
        matches.protocols = vec![UDP];
        // The full range accepts every port, but makes the port table decide about later fragments.
        if !matches.has_ports() {
            matches.destination_ports.push(PortRange { first: 0, last: u16::MAX });
        }
    } else if !rule.matches.patterns.p0f.is_empty() {
        let matches = &mut rule.to_mut().matches;
        let TcpFlags { set, unset } = matches.tcp_flags.unwrap_or_default();
        matches.protocols = vec![TCP];
        matches.tcp_flags =
            Some(TcpFlags { set: set | TcpFlags::OF_P0F.set, unset: unset | TcpFlags::OF_P0F.unset });
    }
    rule
}

#[cfg(test)]
mod tests {
    use super::*;

    fn side(v4: &[&str], sets: &[&str], except_v4: &[&str]) -> PrefixSet {
        let nets = |list: &[&str]| list.iter().map(|net| net.parse().expect("a prefix")).collect();
        let sets = sets.iter().map(|name| (*name).to_owned()).collect();
        PrefixSet { v4: nets(v4), sets, except_v4: nets(except_v4), ..PrefixSet::default() }
    }

    /// Otherwise a non-terminal rule (Count, RateLimit) would count a packet twice.
    #[test]
    fn no_address_is_in_both_parts_of_a_side() {
        let both = side(&["10.0.0.0/8"], &["scanners"], &["10.1.0.0/16"]);
        let prefixes = side(&["10.0.0.0/8"], &[], &["10.1.0.0/16"]);
        let sets = side(&[], &["scanners"], &["10.1.0.0/16", "10.0.0.0/8"]);
        assert_eq!(sides(Some(&both)), [Some(prefixes), Some(sets)]);
    }

    #[test]
    fn side_with_only_prefixes_or_only_sets_is_not_split() {
        assert_eq!(sides(None), [None]);
        for whole in [side(&["10.0.0.0/8"], &[], &[]), side(&[], &["scanners"], &["10.0.0.0/8"])] {
            assert_eq!(sides(Some(&whole)), [Some(whole)]);
        }
    }
}
