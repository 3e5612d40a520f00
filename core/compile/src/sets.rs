//! Compiles rules that use address sets.
//!
//! A plan does not contain the addresses of its sets, so sets have their own dimensions. Dimensions are
//! ANDed, but a rule matches its prefixes or its sets. A side with both is therefore split into two adjacent,
//! disjoint entries: the prefixes, and the sets minus the prefixes.

use std::borrow::Cow;
use std::collections::BTreeSet;

use sluice_abi::dimension;
use sluice_policy::{Filter, Match, PrefixSet, Rule};

use crate::bitmaps::EntrySet;
use crate::encode::Tables;
use crate::extended::users;
use crate::flatten::Flat;
use crate::programs::with_implied_fields;

/// A filter's rules as the tables need them: split if one side has prefixes and sets, and with the fields that patterns imply.
pub struct Split<'a> {
    pub filter: &'a Filter,
    /// Each part has the position of its rule in the filter.
    pub rules: Vec<(usize, Cow<'a, Rule>)>,
}

impl<'a> Split<'a> {
    pub fn new(filter: &'a Filter) -> Split<'a> {
        let rules = filter.rules.iter().enumerate();
        let rules = rules
            .flat_map(|(at, rule)| parts(rule).into_iter().map(move |part| (at, with_implied_fields(part))));
        Split { filter, rules: rules.collect() }
    }
}

fn parts(rule: &Rule) -> Vec<Cow<'_, Rule>> {
    let sources = sides(rule.matches.sources.as_ref());
    let destinations = sides(rule.matches.destinations.as_ref());
    if sources.len() == 1 && destinations.len() == 1 {
        return vec![Cow::Borrowed(rule)];
    }
    let pairs = sources.iter().flat_map(|from| destinations.iter().map(move |to| (from, to)));
    let part = |(from, to): (&Option<PrefixSet>, &Option<PrefixSet>)| {
        let matches = Match { sources: from.clone(), destinations: to.clone(), ..rule.matches.clone() };
        Cow::Owned(Rule { matches, ..rule.clone() })
    };
    pairs.map(part).collect()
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

/// Returns the names of the sets that the filters use, in the order of their bits.
pub fn names<'a>(filters: impl IntoIterator<Item = &'a Filter>) -> BTreeSet<&'a str> {
    filters.into_iter().flat_map(Filter::sets).map(String::as_str).collect()
}

pub fn sources(flat: &Flat, tables: &mut Tables) {
    let (index, first) = (dimension::SOURCE_SETS, dimension::DIRECT_SOURCE_SETS);
    side(flat, tables, |wanted| wanted.sources.as_ref(), index, first);
}

pub fn destinations(flat: &Flat, tables: &mut Tables) {
    let (index, first) = (dimension::DESTINATION_SETS, dimension::DIRECT_DESTINATION_SETS);
    side(flat, tables, |wanted| wanted.destinations.as_ref(), index, first);
}

fn side(
    flat: &Flat,
    tables: &mut Tables,
    side: impl Fn(&Match) -> Option<&PrefixSet>,
    index: usize,
    first: u32,
) {
    let names = |rule: &Rule, name: &str| {
        side(&rule.matches).is_some_and(|side| side.sets.iter().any(|wanted| wanted == name))
    };
    let uses = |rule: &Rule| side(&rule.matches).is_some_and(|side| !side.sets.is_empty());
    let Some((users, open)) = users(flat, uses) else { return };
    let mut used = 0;
    for (bit, name) in (0..).zip(&flat.sets) {
        let naming: Vec<usize> =
            users.iter().filter(|(_, rule)| names(rule, name)).map(|(entry, _)| *entry).collect();
        if naming.is_empty() {
            continue;
        }
        let mut row = EntrySet::default();
        naming.into_iter().for_each(|entry| row.insert(entry));
        tables.direct(first + bit, &row);
        used |= 1 << bit;
    }
    let special = tables.rows.intern(&open);
    tables.used_with(index, special);
    tables.sets(index, used);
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
