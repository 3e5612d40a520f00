//! Derives the fast path's rules from a plan's lookup tables: an entry accepts the values whose rows have its bit.
//!
//! The plan needs no second form of its rules, so this works with the plans of every operator release.

use std::ops::RangeInclusive;

use bytemuck::Pod;
use sluice_abi::dimension::{self as d, payload_group};
use sluice_abi::{
    ABSENT, Bound32, Bound128, Config, Entry, PATTERNS_OF_GROUP, Pattern, WORDS, features, ip_options, kind,
};
use sluice_plan::{FilterTables, ProgramKind};

use super::from_inline::set_test;
use super::rule::{Action, Field, NETWORK, Rule, Shape, Test};
use crate::load::elements::element;

/// Entries that are examined before giving up, which bounds the time that a load takes.
const MAX_EXAMINED: usize = 96;
/// Ranges of one field that are compared one by one.
const MAX_RANGES: usize = 32;
/// Offsets of patterns that fit an instruction with room to spare.
const MAX_PATTERN_OFFSET: u32 = 1 << 14;

pub fn rules<'a>(
    tables: &'a FilterTables,
    slots: &'a [u32],
    config: &'a Config,
    shape: Shape,
) -> impl Iterator<Item = (usize, Rule)> + 'a {
    let applies =
        |entry: &usize| config.mask.get(entry / 64).is_some_and(|word| word >> (entry % 64) & 1 == 1);
    (0..slots.len()).filter(applies).enumerate().filter_map(move |(examined, entry)| {
        if examined >= MAX_EXAMINED {
            return Some((entry, Rule::always(Action::Defer)));
        }
        let action = Action::of(&element::<Entry>(&tables.entries, entry)?, slots[entry]);
        let mut reader = Reader { tables, config, shape, entry, rule: Rule::always(action) };
        reader.read()?;
        Some((entry, reader.rule))
    })
}

/// Reads one entry. The methods that return an `Option` return `None` if no packet of the shape can match.
struct Reader<'a> {
    tables: &'a FilterTables,
    config: &'a Config,
    shape: Shape,
    entry: usize,
    rule: Rule,
}

impl Reader<'_> {
    /// Adds the tests with the cheapest and most selective first.
    fn read(&mut self) -> Option<()> {
        const { assert!(d::COUNT == 27, "test the new dimension here, or add it to `untested`") };
        self.accepts_shape().then_some(())?;
        let shape = self.shape;
        let (source, destination) =
            if shape.is_v6 { (d::SOURCE_V6, d::DESTINATION_V6) } else { (d::SOURCE_V4, d::DESTINATION_V4) };
        let (length, counted_from) = shape.length();
        self.searched(d::DESTINATION_PORT, shape.destination_port(), 0)?;
        self.searched(d::SOURCE_PORT, shape.source_port(), 0)?;
        self.searched(destination, shape.destination(), 0)?;
        self.searched(source, shape.source(), 0)?;
        self.searched(d::LENGTH, length, (counted_from - NETWORK) as u128)?;
        if self.restricts(d::HOP_LIMIT) {
            let accepts = |limit: u32| (limit.into(), self.direct(d::DIRECT_HOP_LIMIT + limit));
            self.add_ranges(shape.hop_limit(), ranges((0..256).map(accepts), u8::MAX.into()))?;
        }
        if self.restricts(d::TCP_FLAGS) {
            let test =
                self.required_bits(d::DIRECT_TCP_FLAGS).map(|(mask, value)| Test::tcp_flags(mask, value));
            self.add(test);
        }
        (0..d::PAYLOAD_GROUPS).for_each(|group| self.patterns(group));
        self.sets(d::SOURCE_SETS, d::DIRECT_SOURCE_SETS, shape.source())?;
        self.sets(d::DESTINATION_SETS, d::DIRECT_DESTINATION_SETS, shape.destination())?;
        let untested = [d::TRAFFIC_CLASS, d::OUTER_VLAN, d::INNER_VLAN, d::SOURCE_MAC, d::DESTINATION_MAC];
        let needs_socket = self.uses(d::ESTABLISHED)
            && !(self.direct(d::DIRECT_ESTABLISHED) && self.direct(d::DIRECT_ESTABLISHED + 1));
        if needs_socket || untested.into_iter().any(|dimension| self.restricts(dimension)) {
            self.add(None);
            // The compiled program runs the match programs, if the other fields match.
            return Some(());
        }
        let programs = &self.tables.programs;
        for &check in programs.checks_of(self.entry) {
            let program = programs.programs.get(usize::from(check.program));
            let program = program.filter(|program| program.kind != ProgramKind::Queues);
            self.add(program.map(|program| Test::Program { check, is_layer4: program.kind.is_layer4() }));
        }
        Some(())
    }

    /// Evaluates the dimensions whose value is the same for all packets of the shape.
    fn accepts_shape(&self) -> bool {
        let Shape { is_v6, is_tcp } = self.shape;
        let ether_type = u128::from(self.shape.ether_type());
        let by_ether_type =
            || self.intervals(d::ETHER_TYPE).take_while(|(start, _)| *start <= ether_type).last();
        let answers = [
            (d::KIND, self.direct(d::DIRECT_KIND + kind::of(self.shape.family(), kind::WHOLE, false))),
            (d::PROTOCOL, self.direct(d::DIRECT_PROTOCOL + u32::from(self.shape.protocol()))),
            (d::TCP_FLAGS, is_tcp || self.ignores(d::TCP_FLAGS)),
            (d::ICMP, self.ignores(d::ICMP)),
            (d::ETHER_TYPE, by_ether_type().is_some_and(|(_, accepted)| accepted)),
            match is_v6 {
                true => (d::IP_OPTIONS, self.ignores(d::IP_OPTIONS)),
                false => (d::IP_OPTIONS, self.direct(d::DIRECT_IP_OPTIONS + ip_options::NONE)),
            },
            match is_v6 {
                true => (d::EXTENSION_HEADERS, self.direct(d::DIRECT_EXTENSION_HEADERS)),
                false => (d::EXTENSION_HEADERS, self.ignores(d::EXTENSION_HEADERS)),
            },
        ];
        answers.into_iter().all(|(dimension, accepted)| accepted || !self.uses(dimension))
    }

    /// Adds the test for a searched dimension, whose values are `bias` above the field's.
    fn searched(&mut self, dimension: usize, field: Field, bias: u128) -> Option<()> {
        if !self.restricts(dimension) {
            return Some(());
        }
        // The compiled program treats longer packets as having the greatest length, so no interval may begin above it.
        let intervals = self
            .intervals(dimension)
            .take_while(|(start, _)| *start <= field.max())
            .map(|(start, accepted)| (start.saturating_sub(bias), accepted));
        self.add_ranges(field, ranges(intervals, field.max()))
    }

    fn patterns(&mut self, group: usize) {
        if !self.uses(d::PAYLOADS + group) {
            return;
        }
        let Some((required, _)) =
            self.required_bits(payload_group(group)).filter(|(mask, value)| mask == value)
        else {
            return self.add(None);
        };
        for bit in (0..PATTERNS_OF_GROUP).filter(|bit| required >> bit & 1 == 1) {
            let pattern = element::<Pattern>(&self.tables.patterns, group * PATTERNS_OF_GROUP + bit);
            self.add(pattern.filter(|pattern| pattern.offset < MAX_PATTERN_OFFSET).map(Test::Bytes));
        }
    }

    fn sets(&mut self, side: usize, first: u32, field: Field) -> Option<()> {
        if self.restricts(side) {
            let test = set_test(self.config, side, field, |set| self.direct(first + set as u32))?;
            self.add(Some(test));
        }
        Some(())
    }

    fn add_ranges(&mut self, field: Field, ranges: Vec<RangeInclusive<u128>>) -> Option<()> {
        if ranges.is_empty() {
            return None;
        }
        if ranges != [0..=field.max()] {
            self.add((ranges.len() <= MAX_RANGES).then_some(Test::Ranges(field, ranges)));
        }
        Some(())
    }

    /// `None` stands for a test that the fast path cannot make. The rule then matches too much, and has to defer.
    fn add(&mut self, test: Option<Test>) {
        match test {
            Some(test) => self.rule.tests.push(test),
            None => self.rule.action = Action::Defer,
        }
    }

    /// Returns the mask and value that describe the accepted bytes of a directly indexed dimension, if there are such.
    fn required_bits(&self, first: u32) -> Option<(u8, u8)> {
        let accepted: Vec<u8> = (0..=u8::MAX).filter(|byte| self.direct(first + u32::from(*byte))).collect();
        let value = *accepted.first()?;
        let free = accepted.iter().fold(0, |free, byte| free | byte ^ value);
        (accepted.len() == 1 << free.count_ones()).then_some((!free, value))
    }

    /// Yields the start of each interval of a searched dimension, and whether the entry accepts it.
    fn intervals(&self, dimension: usize) -> Box<dyn Iterator<Item = (u128, bool)> + '_> {
        let bytes = self.tables.bounds.get(dimension).map_or(&[][..], Vec::as_slice);
        if [d::SOURCE_V6, d::DESTINATION_V6].contains(&dimension) {
            let start = |bound: &Bound128| u128::from(bound.high) << 64 | u128::from(bound.low);
            Box::new(all(bytes).map(move |bound: Bound128| (start(&bound), self.is_in(bound.row))))
        } else {
            Box::new(all(bytes).map(|bound: Bound32| (bound.start.into(), self.is_in(bound.row))))
        }
    }

    fn uses(&self, dimension: usize) -> bool {
        self.config.features & features::dimension(dimension) != 0
    }

    fn restricts(&self, dimension: usize) -> bool {
        self.uses(dimension) && !self.ignores(dimension)
    }

    /// The row for packets without a field holds exactly the entries that ignore the field.
    fn ignores(&self, dimension: usize) -> bool {
        self.is_in(self.config.dimensions[dimension].special + ABSENT)
    }

    fn direct(&self, index: u32) -> bool {
        element(&self.tables.direct, index as usize).is_some_and(|row| self.is_in(row))
    }

    fn is_in(&self, row: u32) -> bool {
        let word = element::<u64>(&self.tables.rows, row as usize * WORDS + self.entry / 64);
        word.is_some_and(|word| word >> (self.entry % 64) & 1 == 1)
    }
}

fn all<T: Pod>(bytes: &[u8]) -> impl Iterator<Item = T> {
    bytes.chunks_exact(size_of::<T>()).map(bytemuck::pod_read_unaligned)
}

/// Joins the accepted intervals, given by their starts, into ranges up to `max`. Stops after more than [`MAX_RANGES`].
fn ranges(intervals: impl Iterator<Item = (u128, bool)>, max: u128) -> Vec<RangeInclusive<u128>> {
    let (mut ranges, mut open) = (Vec::new(), None);
    for (start, accepted) in intervals.take_while(|(start, _)| *start <= max) {
        if accepted {
            open = open.or(Some(start));
        } else if let Some(first) = open.take().filter(|first| *first < start) {
            ranges.push(first..=start - 1);
        }
        if ranges.len() > MAX_RANGES {
            break;
        }
    }
    ranges.extend(open.map(|first| first..=max));
    ranges
}
