//! Derives the fast path's rules from a plan's lookup tables: an entry accepts the values whose rows have its bit.
//!
//! The plan therefore needs no second form of its rules.
#![expect(clippy::single_range_in_vec_init, reason = "a rule matches a list of ranges")]

use sluice_abi::dimension::{self, payload_group};
use sluice_abi::shape::{Field, Shape, Transport, protocol_has_ports};
use sluice_abi::{
    ABSENT, Config, LATER, PATTERNS_OF_GROUP, Pattern, PatternLayer, WORDS, extension_headers, features,
    ip_options, kind,
};
use sluice_plan::protocol::TCP;
use sluice_plan::{FilterTables, ProgramKind};

use super::from_entry;
use super::rule::{Action, Established, Rule, Test, ranges};
use crate::intervals;
use crate::load::elements::element;

/// Entries that are examined before giving up, which bounds the time that a load takes.
const MAX_EXAMINED: usize = 96;
/// Ranges of one field that are compared one by one.
const MAX_RANGES: usize = 32;
/// Offsets of patterns that fit an instruction with room to spare.
const MAX_PATTERN_OFFSET: u32 = 1 << 14;

/// The ICMP dimension has the types of ICMPv6 this much higher.
const ICMPV6_BIAS: u128 = 0x1_0000;

pub fn rules<'a>(
    tables: &'a FilterTables,
    slots: &'a [u32],
    config: &'a Config,
    shape: Shape,
) -> impl Iterator<Item = Rule> + 'a {
    let applies =
        |entry: &usize| config.mask.get(entry / 64).is_some_and(|word| word >> (entry % 64) & 1 == 1);
    (0..slots.len()).filter(applies).enumerate().filter_map(move |(examined, entry)| {
        if examined >= MAX_EXAMINED {
            return Some(Rule::always(entry as u16, Action::Defer));
        }
        let rule = from_entry::rule(tables, config, entry, slots[entry], shape);
        let mut reader = Reader { tables, config, shape, entry, rule };
        reader.read()?;
        Some(reader.rule)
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
    /// Adds the tests, with the cheapest first.
    fn read(&mut self) -> Option<()> {
        const { assert!(dimension::COUNT == 27, "test the new dimension here, or add it to `untested`") };
        if !self.accepts_shape() {
            return None;
        }
        let shape = self.shape;
        self.rule.tests = Test::protocols(shape, |number| self.accepts_protocol(number))?;
        self.add_transport_tests()?;
        self.add_network_tests()?;
        for group in 0..dimension::PAYLOAD_GROUPS {
            self.add_pattern_tests(group)?;
        }
        self.rule.tests.sort_by_key(Test::cost);
        self.add_set_test(dimension::SOURCE_SETS, dimension::DIRECT_SOURCE_SETS, shape.source())?;
        self.add_set_test(
            dimension::DESTINATION_SETS,
            dimension::DIRECT_DESTINATION_SETS,
            shape.destination(),
        )?;
        let untested = [
            dimension::TRAFFIC_CLASS,
            dimension::OUTER_VLAN,
            dimension::INNER_VLAN,
            dimension::SOURCE_MAC,
            dimension::DESTINATION_MAC,
        ];
        if self.uses(dimension::ESTABLISHED) && !self.accepts_direct(dimension::DIRECT_ESTABLISHED) {
            self.rule.established = Established::Required;
        }
        if untested.into_iter().any(|dimension| self.restricts(dimension)) {
            // The pipeline runs the match programs, if the other fields match.
            self.rule.defer();
        } else {
            self.add_program_tests();
        }
        Some(())
    }

    /// Evaluates the dimensions whose value is the same for all packets of the shape.
    fn accepts_shape(&self) -> bool {
        let accepts = |dimension: usize, is_accepted: bool| is_accepted || !self.uses(dimension);

        let (family, fragment) = self.shape.kind();
        let accepts_kind = self.accepts_direct(dimension::DIRECT_KIND + kind::of(family, fragment, false));

        let ether_type = u128::from(self.shape.ether_type());
        let ether_type_interval =
            self.intervals(dimension::ETHER_TYPE).take_while(|(start, _)| *start <= ether_type).last();
        let accepts_ether_type = ether_type_interval.is_some_and(|(_, is_accepted)| is_accepted);

        let accepts_options = if self.shape.is_v6 {
            self.ignores(dimension::IP_OPTIONS)
        } else {
            self.accepts_direct(dimension::DIRECT_IP_OPTIONS + ip_options::NONE)
        };
        let accepts_extensions = if self.shape.is_v6 {
            let extensions = if self.shape.has_fragment_header() { extension_headers::FRAGMENT } else { 0 };
            self.accepts_direct(dimension::DIRECT_EXTENSION_HEADERS + extensions)
        } else {
            self.ignores(dimension::EXTENSION_HEADERS)
        };

        accepts(dimension::KIND, accepts_kind)
            && accepts(dimension::ETHER_TYPE, accepts_ether_type)
            && accepts(dimension::IP_OPTIONS, accepts_options)
            && accepts(dimension::EXTENSION_HEADERS, accepts_extensions)
    }

    /// Whether the entry accepts the protocol. If such packets lack a transport field, or have it only in their first fragment,
    /// the entry must accept that too.
    fn accepts_protocol(&self, number: u8) -> bool {
        let fields = [
            (dimension::SOURCE_PORT, protocol_has_ports(number)),
            (dimension::DESTINATION_PORT, protocol_has_ports(number)),
            (dimension::TCP_FLAGS, number == TCP),
            (dimension::ICMP, number == self.shape.icmp_protocol()),
        ];
        let accepts = |(dimension, has_field): (usize, bool)| match (has_field, self.shape.is_later()) {
            (false, _) => self.ignores(dimension),
            (true, true) => self.row_has_entry(self.config.dimensions[dimension].special + LATER),
            (true, false) => true,
        };
        (!self.uses(dimension::PROTOCOL)
            || self.accepts_direct(dimension::DIRECT_PROTOCOL + u32::from(number)))
            && fields.into_iter().filter(|(dimension, _)| self.uses(*dimension)).all(accepts)
    }

    fn add_transport_tests(&mut self) -> Option<()> {
        let shape = self.shape;
        if shape.has_ports() {
            self.add_range_test(dimension::DESTINATION_PORT, shape.destination_port(), 0, u16::MAX.into())?;
            self.add_range_test(dimension::SOURCE_PORT, shape.source_port(), 0, u16::MAX.into())?;
        }
        if shape.transport == Transport::Icmp {
            let bias = if shape.is_v6 { ICMPV6_BIAS } else { 0 };
            self.add_range_test(
                dimension::ICMP,
                shape.icmp_type_and_code(),
                bias,
                bias + u128::from(u16::MAX),
            )?;
        }
        if shape.transport == Transport::Tcp && self.restricts(dimension::TCP_FLAGS) {
            let bits = required_bits(&self.accepted_bytes(dimension::DIRECT_TCP_FLAGS)?);
            self.add_or_defer(bits.map(|(mask, value)| Test::tcp_flags(mask, value)));
        }
        Some(())
    }

    fn add_network_tests(&mut self) -> Option<()> {
        let shape = self.shape;
        let (source, destination) = if shape.is_v6 {
            (dimension::SOURCE_V6, dimension::DESTINATION_V6)
        } else {
            (dimension::SOURCE_V4, dimension::DESTINATION_V4)
        };
        self.add_range_test(destination, shape.destination(), 0, shape.destination().max())?;
        self.add_range_test(source, shape.source(), 0, shape.source().max())?;
        // The pipeline gives longer packets the greatest length, so the interval of that length extends to the field's end.
        let (length, counted_from) = shape.length();
        self.add_range_test(dimension::LENGTH, length, counted_from as u128, u16::MAX.into())?;
        if self.restricts(dimension::HOP_LIMIT) {
            let limits = self.accepted_bytes(dimension::DIRECT_HOP_LIMIT)?.into_iter().map(u16::from);
            self.add_or_defer(
                Test::any_of(shape.hop_limit(), limits).filter(|test| test.cost() <= MAX_RANGES),
            );
        }
        Some(())
    }

    /// Adds the test for a dimension of intervals. Its values are those of the field plus `bias`, and `last` is the highest.
    fn add_range_test(&mut self, dimension: usize, field: Field, bias: u128, last: u128) -> Option<()> {
        if !self.restricts(dimension) {
            return Some(());
        }
        let intervals = self.intervals(dimension).take_while(|(start, _)| *start <= last);
        let intervals = intervals.map(|(start, accepted)| (start.saturating_sub(bias), accepted));
        let accepted: Vec<_> = ranges(intervals, field.max()).take(MAX_RANGES + 1).collect();
        if accepted.is_empty() {
            return None;
        }
        if accepted.len() > MAX_RANGES {
            self.rule.defer();
        } else if accepted != [0..=field.max()] {
            self.rule.tests.push(Test::Ranges(field, accepted));
        }
        Some(())
    }

    fn add_pattern_tests(&mut self, group: usize) -> Option<()> {
        if !self.uses(dimension::PAYLOADS + group) {
            return Some(());
        }
        let first = payload_group(group) + if self.shape.is_later() { dimension::PAYLOAD_LATER } else { 0 };
        let bits = required_bits(&self.accepted_bytes(first)?);
        // Each bit stands for a pattern. The fast path can test only that patterns match, and not that one fails.
        let Some((required, _)) = bits.filter(|(mask, value)| mask == value) else {
            self.rule.defer();
            return Some(());
        };
        // A later fragment has no transport header to count from.
        let last_layer = if self.shape.is_later() { PatternLayer::L3 } else { PatternLayer::Payload } as u32;
        for bit in (0..PATTERNS_OF_GROUP).filter(|bit| required >> bit & 1 == 1) {
            let pattern = element::<Pattern>(&self.tables.patterns, group * PATTERNS_OF_GROUP + bit);
            let is_testable =
                |pattern: &Pattern| pattern.offset < MAX_PATTERN_OFFSET && pattern.layer <= last_layer;
            self.add_or_defer(pattern.filter(is_testable).map(Test::Bytes));
        }
        Some(())
    }

    fn add_program_tests(&mut self) {
        let programs = &self.tables.programs;
        for &check in programs.checks_of(self.entry) {
            let kind = programs.programs.get(usize::from(check.program)).map(|program| program.kind);
            // For a later fragment, the tables alone stand for the programs that read the transport header.
            if self.shape.is_later() && kind.is_some_and(|kind| kind.is_layer4()) {
                continue;
            }
            match kind {
                None | Some(ProgramKind::Queues) => self.rule.defer(),
                Some(kind) => self.rule.tests.push(Test::Program { check, is_layer4: kind.is_layer4() }),
            }
        }
    }

    fn add_set_test(&mut self, side: usize, first: u32, field: Field) -> Option<()> {
        if self.restricts(side) {
            let test = Test::sets(self.config, side, field, |set| self.accepts_direct(first + set as u32))?;
            self.rule.tests.push(test);
        }
        Some(())
    }

    /// `None` stands for a test that the fast path cannot make. The rule then matches too much, and has to defer.
    fn add_or_defer(&mut self, test: Option<Test>) {
        match test {
            Some(test) => self.rule.tests.push(test),
            None => self.rule.defer(),
        }
    }

    /// Returns the accepted values of a one-byte field, whose rows begin at `first` in the direct table.
    fn accepted_bytes(&self, first: u32) -> Option<Vec<u8>> {
        let accepted: Vec<u8> =
            (0..=u8::MAX).filter(|byte| self.accepts_direct(first + u32::from(*byte))).collect();
        if accepted.is_empty() { None } else { Some(accepted) }
    }

    /// Yields the start of each interval of a dimension, and whether the entry accepts it.
    fn intervals(&self, dimension: usize) -> impl Iterator<Item = (u128, bool)> {
        intervals::of(self.tables, dimension)
            .map(|interval| (interval.start, self.row_has_entry(interval.row)))
    }

    fn uses(&self, dimension: usize) -> bool {
        self.config.features & features::dimension(dimension) != 0
    }

    fn restricts(&self, dimension: usize) -> bool {
        self.uses(dimension) && !self.ignores(dimension)
    }

    /// Whether the entry ignores a field. Exactly those entries are in the row for packets that lack the field.
    fn ignores(&self, dimension: usize) -> bool {
        self.row_has_entry(self.config.dimensions[dimension].special + ABSENT)
    }

    fn accepts_direct(&self, index: u32) -> bool {
        element(&self.tables.direct, index as usize).is_some_and(|row| self.row_has_entry(row))
    }

    fn row_has_entry(&self, row: u32) -> bool {
        let word = element::<u64>(&self.tables.rows, row as usize * WORDS + self.entry / 64);
        word.is_some_and(|word| word >> (self.entry % 64) & 1 == 1)
    }
}

/// Returns the mask and value that describe exactly these bytes, if there are such.
fn required_bits(accepted: &[u8]) -> Option<(u8, u8)> {
    let value = *accepted.first()?;
    let free_bits = accepted.iter().fold(0, |free_bits, byte| free_bits | byte ^ value);
    let has_every_combination = accepted.len() == 1 << free_bits.count_ones();
    if has_every_combination { Some((!free_bits, value)) } else { None }
}
