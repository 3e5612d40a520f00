//! Compiles a few simple entries to inlined comparisons, which need no tables.

use ipnet::{Ipv4Net, Ipv6Net};
use sluice_abi::{Entry, EntryAction, MAX_STRAIGHT, Straight, entry_flags, tests};
use sluice_policy::match_space::Field;
use sluice_policy::{LaterFragments, Match, PrefixSet, Rule};

use crate::flatten::{Flat, Matcher};

/// The fields that a comparison can test. Any other field needs tables.
const INLINED_FIELDS: [Field; 5] =
    [Field::Source, Field::Destination, Field::Protocol, Field::SourcePort, Field::DestinationPort];

/// Returns the comparisons of all entries, or `None` if they are too many or an entry cannot be inlined. An entry needs one
/// comparison for each combination of the items in its lists.
pub fn straight(flat: &Flat) -> Option<Vec<Straight>> {
    let mut all = Vec::new();
    for (number, (entry, matcher)) in flat.entries.iter().zip(&flat.matchers).enumerate() {
        all.extend(comparisons(number, entry, matcher, &flat.sets)?);
        if all.len() > MAX_STRAIGHT {
            return None;
        }
    }
    if all.is_empty() { None } else { Some(all) }
}

fn comparisons(number: usize, entry: &Entry, matcher: &Matcher, sets: &[&str]) -> Option<Vec<Straight>> {
    // A comparison can only pass or drop. Flags, such as that of Audit mode, need the tables.
    let decides = [EntryAction::Pass as u8, EntryAction::Drop as u8].contains(&entry.action);
    if entry.flags & !entry_flags::AT_FAILSAFE != 0 || !decides {
        return None;
    }
    let number = u16::try_from(number).ok()?;
    let at_failsafe = if entry.flags == entry_flags::AT_FAILSAFE { tests::AT_FAILSAFE } else { 0 };
    let always = Straight {
        tests: tests::APPLIES | at_failsafe,
        entry: number,
        action: entry.action,
        ..Straight::default()
    };
    match matcher {
        Matcher::Everything => Some(vec![always]),
        Matcher::Established => Some(vec![Straight { tests: tests::APPLIES | tests::ESTABLISHED, ..always }]),
        Matcher::Malformed => Some(vec![Straight { tests: tests::APPLIES | tests::MALFORMED, ..always }]),
        Matcher::Rule(rule) => rule_comparisons(rule, sets, always),
    }
}

fn rule_comparisons(rule: &Rule, sets: &[&str], mut always: Straight) -> Option<Vec<Straight>> {
    if Field::restricted_by(&rule.matches).any(|field| !INLINED_FIELDS.contains(&field)) {
        return None;
    }
    if rule.later_fragments == LaterFragments::MatchL3 {
        always.tests |= tests::LATER;
    }

    let Match { sources, destinations, protocols, source_ports, destination_ports, .. } = &rule.matches;
    let mut comparisons = vec![always];
    if let Some(sources) = sources {
        comparisons = combine(comparisons, &sides(sources, sets)?, |comparison, side| {
            comparison.source = side.prefix;
            comparison.source_mask = side.mask;
            comparison.source_sets = side.sets;
            comparison.tests |= if side.sets == 0 { tests::SOURCE | side.family } else { tests::SOURCE_SETS };
        })?;
    }
    if let Some(destinations) = destinations {
        comparisons = combine(comparisons, &sides(destinations, sets)?, |comparison, side| {
            comparison.destination = side.prefix;
            comparison.destination_mask = side.mask;
            comparison.destination_sets = side.sets;
            comparison.tests |=
                if side.sets == 0 { tests::DESTINATION | side.family } else { tests::DESTINATION_SETS };
        })?;
    }
    comparisons = combine(comparisons, protocols, |comparison, protocol| {
        comparison.protocol = *protocol;
        comparison.tests |= tests::PROTOCOL;
    })?;
    comparisons = combine(comparisons, source_ports, |comparison, ports| {
        comparison.source_ports = [ports.first, ports.last];
        comparison.tests |= tests::SOURCE_PORT;
    })?;
    combine(comparisons, destination_ports, |comparison, ports| {
        comparison.destination_ports = [ports.first, ports.last];
        comparison.tests |= tests::DESTINATION_PORT;
    })
}

/// Returns the cross product of the comparisons and the items, or `None` if it is too large. An empty list
/// adds no condition.
fn combine<T>(
    comparisons: Vec<Straight>,
    items: &[T],
    add_test: impl Fn(&mut Straight, &T),
) -> Option<Vec<Straight>> {
    if items.is_empty() {
        return Some(comparisons);
    }
    if comparisons.len() * items.len() > MAX_STRAIGHT {
        return None;
    }
    let mut combined = Vec::new();
    for comparison in comparisons {
        for item in items {
            let mut extended = comparison;
            add_test(&mut extended, item);
            combined.push(extended);
        }
    }
    Some(combined)
}

/// One prefix with its family, or address sets as bits.
#[derive(Default)]
struct Side {
    prefix: [u64; 2],
    mask: [u64; 2],
    family: u16,
    sets: u32,
}

/// Returns one alternative for each prefix, and one for all address sets. Returns `None` if the side has
/// exceptions or matches any address.
fn sides(addresses: &PrefixSet, node_sets: &[&str]) -> Option<Vec<Side>> {
    let PrefixSet { v4, v6, sets, except_v4, except_v6 } = addresses;
    if !except_v4.is_empty() || !except_v6.is_empty() || addresses.is_open() {
        return None;
    }
    let mut sides: Vec<Side> = v4.iter().map(v4_prefix).chain(v6.iter().map(v6_prefix)).collect();
    if !sets.is_empty() {
        let named = node_sets.iter().enumerate().filter(|(_, set)| sets.iter().any(|name| name == *set));
        sides.push(Side { sets: named.map(|(bit, _)| 1 << bit).sum(), ..Side::default() });
    }
    Some(sides)
}

fn v4_prefix(net: &Ipv4Net) -> Side {
    let prefix = halves(net.network().to_bits().into());
    let mask = halves(net.netmask().to_bits().into());
    Side { prefix, mask, family: tests::FAMILY_V4, sets: 0 }
}

fn v6_prefix(net: &Ipv6Net) -> Side {
    let prefix = halves(net.network().to_bits());
    let mask = halves(net.netmask().to_bits());
    Side { prefix, mask, family: tests::FAMILY_V6, sets: 0 }
}

fn halves(address: u128) -> [u64; 2] {
    [(address >> 64) as u64, address as u64]
}
