//! Rules as the fast path evaluates them: tests on the bytes of one shape of packet.

use std::ops::RangeInclusive;

use sluice_abi::{Entry, EntryAction, Pattern, PatternLayer, entry_flags, kind};
use sluice_plan::Check;

/// Offset of the IP header.
pub const NETWORK: i16 = 14;

/// The IP version and transport protocol of a common packet, which fix the offsets of its fields.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Shape {
    pub is_v6: bool,
    pub is_tcp: bool,
}

impl Shape {
    /// In the order in which the code tries them. Most floods are UDP over IPv4.
    pub const ALL: [Shape; 4] = [
        Shape { is_v6: false, is_tcp: false },
        Shape { is_v6: false, is_tcp: true },
        Shape { is_v6: true, is_tcp: false },
        Shape { is_v6: true, is_tcp: true },
    ];

    pub fn family(self) -> u32 {
        if self.is_v6 { kind::FAMILY_V6 } else { kind::FAMILY_V4 }
    }

    pub fn ether_type(self) -> u16 {
        if self.is_v6 { 0x86dd } else { 0x0800 }
    }

    pub fn protocol(self) -> u8 {
        if self.is_tcp { 6 } else { 17 }
    }

    /// Offset of the transport header.
    pub fn transport(self) -> i16 {
        NETWORK + if self.is_v6 { 40 } else { 20 }
    }

    /// End of the transport header without options. Every packet of the shape is at least this long.
    pub fn headers(self) -> i16 {
        self.transport() + if self.is_tcp { 20 } else { 8 }
    }

    /// The IP header's length field, and the frame offset that it counts from.
    pub fn length(self) -> (Field, i16) {
        if self.is_v6 {
            (Field::at(NETWORK + 4, 2), self.transport())
        } else {
            (Field::at(NETWORK + 2, 2), NETWORK)
        }
    }

    pub fn hop_limit(self) -> Field {
        Field::at(NETWORK + if self.is_v6 { 7 } else { 8 }, 1)
    }

    pub fn source(self) -> Field {
        if self.is_v6 { Field::at(NETWORK + 8, 16) } else { Field::at(NETWORK + 12, 4) }
    }

    pub fn destination(self) -> Field {
        if self.is_v6 { Field::at(NETWORK + 24, 16) } else { Field::at(NETWORK + 16, 4) }
    }

    pub fn source_port(self) -> Field {
        Field::at(self.transport(), 2)
    }

    pub fn destination_port(self) -> Field {
        Field::at(self.transport() + 2, 2)
    }
}

/// A big-endian number in the frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Field {
    pub offset: i16,
    pub bytes: usize,
}

impl Field {
    const fn at(offset: i16, bytes: usize) -> Field {
        Field { offset, bytes }
    }

    pub fn max(self) -> u128 {
        u128::MAX >> (128 - 8 * self.bytes)
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Test {
    /// The field is in one of the ranges, which are sorted and disjoint. There is at least one.
    Ranges(Field, Vec<RangeInclusive<u128>>),
    Bytes(Pattern),
    /// The address is in one of the sets at these places of the node. There is at least one.
    Sets(Field, Vec<u32>),
    /// A check of a match program holds.
    Program {
        check: Check,
        is_layer4: bool,
    },
}

impl Test {
    pub fn tcp_flags(mask: u8, value: u8) -> Test {
        let (mask, value) = ([mask.into(), 0], [value.into(), 0]);
        Test::Bytes(Pattern {
            mask,
            value,
            offset: 13,
            layer: PatternLayer::L4 as u32,
            length: 1,
            reserved: 0,
        })
    }

    /// Estimates the cost, in comparisons.
    pub fn cost(&self) -> usize {
        match self {
            Test::Ranges(_, ranges) => ranges.len(),
            Test::Bytes(_) | Test::Program { .. } => 2,
            Test::Sets(_, places) => 4 * places.len(),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// Counts the packet in this slot, if there is one, and passes it.
    Pass(Option<u32>),
    Drop(u32),
    /// Leaves the packet to the compiled program.
    Defer,
}

impl Action {
    pub fn of(entry: &Entry, slot: u32) -> Action {
        match entry.action {
            _ if entry.flags & (entry_flags::AUDIT_RULE | entry_flags::AUDIT_FILTER) != 0 => Action::Defer,
            action if action == EntryAction::Drop as u8 => Action::Drop(slot),
            action if action == EntryAction::Pass as u8 => Action::Pass(Some(slot)),
            _ => Action::Defer,
        }
    }
}

/// A packet that passes all the tests gets the action. A rule that defers may match more packets than its entry does.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rule {
    pub tests: Vec<Test>,
    pub action: Action,
}

impl Rule {
    pub fn always(action: Action) -> Rule {
        Rule { tests: Vec::new(), action }
    }
}
