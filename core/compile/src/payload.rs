//! The payload dimensions. Each group of patterns is directly indexed by the bitmask of its matching
//! patterns.

use sluice_abi::{MAX_PATTERNS, PATTERN_BYTES, PATTERNS_OF_GROUP, Pattern, PatternLayer, dimension};
use sluice_policy::{LaterFragments, Layer, PayloadMatch, Rule};

use crate::encode::Tables;
use crate::flatten::Flat;

pub fn payloads(flat: &Flat, tables: &mut Tables) {
    let mut distinct: Vec<&PayloadMatch> = Vec::new();
    for pattern in flat.rules().flat_map(|(_, rule)| &rule.matches.payload) {
        if !distinct.contains(&pattern) {
            distinct.push(pattern);
        }
    }
    debug_assert!(distinct.len() <= MAX_PATTERNS, "flatten enforces the pattern limit");
    for (number, group) in distinct.chunks(PATTERNS_OF_GROUP).enumerate() {
        add_group(flat, tables, number, group);
    }
    tables.set_patterns(&distinct.into_iter().map(pattern).collect::<Vec<_>>());
}

/// Builds the dimension of one group. It has a row for each combination of matching patterns, and a second one for later
/// fragments.
fn add_group(flat: &Flat, tables: &mut Tables, number: usize, group: &[&PayloadMatch]) {
    let uses = |rule: &Rule| rule.matches.payload.iter().any(|pattern| group.contains(&pattern));
    let Some((users, open)) = flat.users(uses) else { return };
    let required: Vec<(usize, RequiredPatterns)> =
        users.into_iter().map(|(entry, rule)| (entry, RequiredPatterns::of(rule, group))).collect();
    let first = dimension::payload_group(number);
    for (is_later_fragment, first) in [(false, first), (true, first + dimension::PAYLOAD_LATER)] {
        for bits in 0..dimension::PAYLOAD_LATER {
            let mut row = open;
            for (entry, patterns) in &required {
                if patterns.are_satisfied(bits, is_later_fragment) {
                    row.insert(*entry);
                }
            }
            tables.set_direct_row(first + bits, &row);
        }
    }
    tables.enable(dimension::PAYLOADS + number);
}

/// Bits of a group that a rule needs.
struct RequiredPatterns {
    /// Patterns in layers 2 and 3, which every fragment has.
    below_layer4: u32,
    layer4: u32,
    accepts_later_fragments: bool,
}

impl RequiredPatterns {
    fn of(rule: &Rule, group: &[&PayloadMatch]) -> RequiredPatterns {
        let bits_where = |is_included: fn(Layer) -> bool| {
            let of_layer = rule.matches.payload.iter().filter(|pattern| is_included(pattern.from));
            let bits = of_layer.filter_map(|pattern| group.iter().position(|known| *known == pattern));
            bits.fold(0, |bits, bit| bits | 1 << bit)
        };
        let accepts_later_fragments = rule.later_fragments != LaterFragments::NoMatch;
        RequiredPatterns {
            below_layer4: bits_where(|layer| !layer.is_layer4()),
            layer4: bits_where(Layer::is_layer4),
            accepts_later_fragments,
        }
    }

    /// `matching` has the bits of the patterns that the packet matches.
    fn are_satisfied(&self, matching: u32, is_later_fragment: bool) -> bool {
        let has_all = |required: u32| matching & required == required;
        if is_later_fragment {
            has_all(self.below_layer4) && (self.layer4 == 0 || self.accepts_later_fragments)
        } else {
            has_all(self.below_layer4 | self.layer4)
        }
    }
}

fn pattern(entry: &PayloadMatch) -> Pattern {
    let layer = match entry.from {
        Layer::L2 => PatternLayer::L2,
        Layer::L3 => PatternLayer::L3,
        Layer::L4 => PatternLayer::L4,
        Layer::Payload => PatternLayer::Payload,
    };
    Pattern {
        value: words(&entry.value),
        mask: words(&entry.mask),
        offset: entry.offset.into(),
        layer: layer as u32,
        length: entry.value.len() as u32,
        reserved: 0,
    }
}

/// Pads the bytes with zeros and returns them in memory order.
fn words(bytes: &[u8]) -> [u64; 2] {
    let mut padded = [0; PATTERN_BYTES];
    for (target, byte) in padded.iter_mut().zip(bytes) {
        *target = *byte;
    }
    bytemuck::cast(padded)
}
