//! Converts [narrow entries](super) to regions, which are boxes of intervals. An entry has one box for each combination of
//! its fields' ranges.

use sluice_abi::family;
use sluice_policy::match_space::{Field, PacketKind};
use sluice_policy::{LaterFragments, Match, Rule};

use super::space::{ANY_PORT, ANY_PROTOCOL, MAPPED, Region, Span, Words};
use crate::flatten::Flat;
use crate::split::has_prefix_condition;

/// Maximum number of regions in a plan.
pub const MAX_REGIONS: usize = 1 << 16;

/// A box of addresses: one span for the high 64 bits, and one for the low 64 bits.
type Halves = [Span<u64>; 2];

/// The values that a rule accepts in each field that trees can cut.
pub struct Lists {
    /// Indexed by family.
    sources: [Vec<Halves>; family::COUNT],
    destinations: [Vec<Halves>; family::COUNT],
    protocols: Vec<Span<u64>>,
    source_ports: Vec<Span<u64>>,
    destination_ports: Vec<Span<u64>>,
}

/// Returns the lists of each entry, or `None` for an entry that cannot go into a tree.
pub fn lists(flat: &Flat) -> Vec<Option<Lists>> {
    let mut lists: Vec<Option<Lists>> = flat.matchers.iter().map(|_| None).collect();
    for (entry, rule) in flat.rules().filter(|(_, rule)| is_narrow(&rule.matches)) {
        lists[entry] = Some(Lists::of(&rule.matches));
    }
    lists
}

/// Whether the match restricts a field that trees can cut.
fn is_narrow(matches: &Match) -> bool {
    has_prefix_condition(&matches.sources)
        || has_prefix_condition(&matches.destinations)
        || !matches.protocols.is_empty()
        || matches.has_ports()
}

impl Lists {
    fn of(matches: &Match) -> Lists {
        Lists {
            sources: addresses(Field::Source, matches),
            destinations: addresses(Field::Destination, matches),
            protocols: protocols(matches),
            source_ports: ports(Field::SourcePort, matches),
            destination_ports: ports(Field::DestinationPort, matches),
        }
    }

    /// Returns the number of regions in both families.
    pub fn count(&self) -> usize {
        let address_pairs =
            |family: usize| self.sources[family].len().saturating_mul(self.destinations[family].len());
        (address_pairs(family::V4) + address_pairs(family::V6))
            .saturating_mul(self.protocols.len())
            .saturating_mul(self.source_ports.len())
            .saturating_mul(self.destination_ports.len())
    }

    fn for_each_combination(&self, family: usize, mut visit: impl FnMut(Words)) {
        for &[source_high, source_low] in &self.sources[family] {
            for &[destination_high, destination_low] in &self.destinations[family] {
                for &protocol in &self.protocols {
                    for &source_port in &self.source_ports {
                        for &destination_port in &self.destination_ports {
                            visit([
                                source_high,
                                source_low,
                                destination_high,
                                destination_low,
                                protocol,
                                source_port,
                                destination_port,
                            ]);
                        }
                    }
                }
            }
        }
    }
}

/// Returns the regions of each family, in entry order.
pub fn regions(
    flat: &Flat,
    lists: &[Option<Lists>],
    columns: &[Option<u16>],
) -> [Vec<Region>; family::COUNT] {
    let mut regions: [Vec<Region>; family::COUNT] = Default::default();
    for (entry, rule) in flat.rules() {
        let Some(column) = columns[entry] else { continue };
        let Some(lists) = &lists[entry] else { continue };
        let accepts_later_fragments =
            rule.matches.has_ports() && rule.later_fragments != LaterFragments::NoMatch;
        let is_terminal = ends_filter(rule) && !flat.skipped_at_failsafe.contains(&entry);
        for family in [family::V4, family::V6] {
            lists.for_each_combination(family, |words| {
                regions[family].push(Region {
                    entry: entry as u16,
                    column,
                    words,
                    accepts_later_fragments,
                    is_terminal,
                });
            });
        }
    }
    regions
}

/// Whether no later rule of the filter sees a packet that the tables accept for this one.
fn ends_filter(rule: &Rule) -> bool {
    !rule.continues() && rule.matches.patterns.is_empty()
}

fn addresses(field: Field, matches: &Match) -> [Vec<Halves>; family::COUNT] {
    let accepted = |kind| field.accepted(matches, kind).unwrap_or_else(|| field.values(kind));
    let mapped =
        |&(first, last): &(u128, u128)| [single(0), span(MAPPED | first as u64, MAPPED | last as u64)];
    let v4 = accepted(PacketKind::V4).spans().iter().map(mapped).collect();
    let v6 = accepted(PacketKind::V6)
        .spans()
        .iter()
        .flat_map(|&(first, last)| halves(Span { first, last }))
        .collect();
    [v4, v6]
}

/// Splits a span of IPv6 addresses into at most three boxes.
fn halves(addresses: Span<u128>) -> Vec<Halves> {
    let first_high = (addresses.first >> 64) as u64;
    let first_low = addresses.first as u64;
    let last_high = (addresses.last >> 64) as u64;
    let last_low = addresses.last as u64;
    if first_high == last_high {
        return vec![[single(first_high), span(first_low, last_low)]];
    }

    // The middle box has the high halves whose low halves are all included.
    let has_head = first_low > 0;
    let has_tail = last_low < u64::MAX;
    let middle_first = if has_head { first_high + 1 } else { first_high };
    let middle_last = if has_tail { last_high - 1 } else { last_high };

    let mut boxes = Vec::new();
    if has_head {
        boxes.push([single(first_high), span(first_low, u64::MAX)]);
    }
    if middle_first <= middle_last {
        boxes.push([span(middle_first, middle_last), span(0, u64::MAX)]);
    }
    if has_tail {
        boxes.push([single(last_high), span(0, last_low)]);
    }
    boxes
}

/// A record holds one protocol, so adjacent numbers stay apart.
fn protocols(matches: &Match) -> Vec<Span<u64>> {
    match Field::Protocol.accepted(matches, PacketKind::V4) {
        Some(protocols) => protocols.values().map(|protocol| single(protocol as u64)).collect(),
        None => vec![ANY_PROTOCOL],
    }
}

fn ports(field: Field, matches: &Match) -> Vec<Span<u64>> {
    match field.accepted(matches, PacketKind::V4) {
        Some(ports) => ports.spans().iter().map(|&(first, last)| span(first as u64, last as u64)).collect(),
        None => vec![ANY_PORT],
    }
}

fn span(first: u64, last: u64) -> Span<u64> {
    Span { first, last }
}

fn single(value: u64) -> Span<u64> {
    span(value, value)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ipv6_span_is_split_at_64_bit_boundaries() {
        let at = |high: u64, low: u64| u128::from(high) << 64 | u128::from(low);
        let all = span(0u64, u64::MAX);
        for (first, last, expected) in [
            (at(1, 5), at(1, 9), vec![[span(1u64, 1u64), span(5u64, 9u64)]]),
            (at(1, 0), at(3, u64::MAX), vec![[span(1u64, 3u64), all]]),
            (
                at(1, 7),
                at(2, 8),
                vec![[span(1u64, 1u64), span(7u64, u64::MAX)], [span(2u64, 2u64), span(0u64, 8u64)]],
            ),
            (
                at(1, 7),
                at(4, 8),
                vec![
                    [span(1u64, 1u64), span(7u64, u64::MAX)],
                    [span(2u64, 3u64), all],
                    [span(4u64, 4u64), span(0u64, 8u64)],
                ],
            ),
        ] {
            assert_eq!(halves(Span { first, last }), expected);
        }
    }
}
