//! Rules as the fast path evaluates them: tests on the bytes of one shape of packet, and an action.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use sluice_abi::fast_path::Decision;
use sluice_abi::shape::{Field, Shape};
use sluice_abi::{Config, Counted, MAX_SETS, Pattern, PatternLayer};
use sluice_plan::Check;

const TCP_FLAGS_OFFSET: u32 = 13;

/// A packet that passes all tests, and is not exempt, gets the action.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Rule {
    pub entry: u16,
    /// The entry's counter slot.
    pub slot: u32,
    pub tests: Vec<Test>,
    pub established: Established,
    /// The `flow_request` flags of the match `connection`, which is tested last.
    pub connection: Option<u32>,
    /// An exempt packet is counted, and continues with the next rule.
    pub exemption: Option<Exemption>,
    pub action: Action,
    /// The rule is in Audit mode, and would drop the packets that it counts.
    pub would_drop: bool,
}

/// The rule's treatment of the packets that `allowEstablished` passes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Established {
    Ignored,
    /// The rule matches only those.
    Required,
    /// An earlier entry passes them instead, with this decision.
    Exempt(Decision),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Exemption {
    WithinRate(Charge),
    /// The packet belongs to a flow that the node wants. The number holds the `flow_request` flags of that lookup.
    WantedFlow(u32),
}

/// The rate limit that a rule charges its packets to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Charge {
    pub setting: u16,
    pub key: Field,
    /// The rule bans the sources above the rate.
    pub bans: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Action {
    Pass,
    Drop,
    /// Drops the packet, or leaves it to the pipeline at this entry if it may get an answer.
    Reject,
    /// Counts the packet and continues with the next rule.
    Count(Counted),
    /// Counts the packet and continues at this entry, which begins the next filter.
    Skip(Counted, u16),
    /// Chooses the packet for the challenge, and continues with the next rule.
    Challenge,
    /// Passes the packet without counting it, because no entry has decided.
    End,
    /// Leaves the packet to the pipeline, from this entry on. The tests may accept more packets than the entry does.
    Defer,
}

impl Rule {
    /// Returns a rule without tests, which gives every packet the action.
    pub fn always(entry: u16, action: Action) -> Rule {
        Rule {
            entry,
            slot: 0,
            tests: Vec::new(),
            established: Established::Ignored,
            connection: None,
            exemption: None,
            action,
            would_drop: false,
        }
    }

    /// Makes the rule leave the packets that pass its tests to the pipeline.
    pub fn defer(&mut self) {
        *self = Rule { tests: std::mem::take(&mut self.tests), ..Rule::always(self.entry, Action::Defer) };
    }

    /// Whether some packet goes on to the next rule.
    pub fn falls_through(&self) -> bool {
        !self.tests.is_empty()
            || self.has_state()
            || matches!(self.action, Action::Count(_) | Action::Challenge)
    }

    /// Whether the result depends on more than the packet.
    pub fn has_state(&self) -> bool {
        self.established == Established::Required || self.connection.is_some() || self.exemption.is_some()
    }

    /// Whether the rule only drops or passes the packets that its tests accept.
    pub fn is_final(&self) -> bool {
        !self.has_state() && matches!(self.action, Action::Pass | Action::Drop | Action::Reject | Action::End)
    }

    /// Returns how often the rule's own code looks a flow up. Final rules share one test of established packets.
    pub fn flow_lookups(&self) -> usize {
        let mut lookups = 0;
        if self.connection.is_some() {
            lookups += 1;
        }
        if self.established != Established::Ignored && !self.is_final() {
            lookups += 1;
        }
        lookups
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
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
        Test::Bytes(Pattern {
            mask: [mask.into(), 0],
            value: [value.into(), 0],
            offset: TCP_FLAGS_OFFSET,
            layer: PatternLayer::L4 as u32,
            length: 1,
            reserved: 0,
        })
    }

    /// Tests for the values of a field of one or two bytes. Returns `None` if there are none.
    pub fn any_of(field: Field, values: impl Iterator<Item = u16>) -> Option<Test> {
        let values = Vec::from_iter(BTreeSet::from_iter(values.map(u128::from)));
        if values.is_empty() {
            return None;
        }
        let runs = values.chunk_by(|value, next| value + 1 == *next).map(|run| run[0]..=run[run.len() - 1]);
        Some(Test::Ranges(field, runs.collect()))
    }

    /// Returns the tests that restrict a shape to the accepted protocols, or `None` if the shape allows none of them.
    pub fn protocols(shape: Shape, accepts: impl Fn(u8) -> bool) -> Option<Vec<Test>> {
        let allowed = (0..=u8::MAX).filter(|number| shape.allows(*number));
        let answers: Vec<(u128, bool)> = allowed.map(|number| (number.into(), accepts(number))).collect();
        if answers.iter().all(|(_, accepted)| *accepted) {
            return Some(Vec::new());
        }
        let accepted: Vec<_> = ranges(answers.into_iter(), u8::MAX.into()).collect();
        if accepted.is_empty() { None } else { Some(vec![Test::Ranges(shape.protocol(), accepted)]) }
    }

    /// Tests for the wanted sets among those that the program looks up on this side. Returns `None` if there are none.
    pub fn sets(
        config: &Config,
        side: usize,
        field: Field,
        is_wanted: impl Fn(usize) -> bool,
    ) -> Option<Test> {
        // A dimension of sets keeps a bit for each used set in `intervals`.
        let used = config.dimensions[side].intervals;
        let sets = (0..MAX_SETS).filter(|set| used >> set & 1 == 1 && is_wanted(*set));
        let places: Vec<u32> = sets.map(|set| config.set_places[set]).collect();
        if places.is_empty() { None } else { Some(Test::Sets(field, places)) }
    }

    /// Estimates the cost, in comparisons.
    pub fn cost(&self) -> usize {
        match self {
            Test::Ranges(_, ranges) => ranges.len(),
            Test::Bytes(_) | Test::Program { .. } => 2,
            Test::Sets(_, places) => 8 * places.len(),
        }
    }
}

/// Joins the accepted intervals, which are given by their starts, into ranges up to `max`.
pub fn ranges(
    intervals: impl Iterator<Item = (u128, bool)>,
    max: u128,
) -> impl Iterator<Item = RangeInclusive<u128>> {
    let mut intervals = intervals.take_while(move |(start, _)| *start <= max).fuse();
    std::iter::from_fn(move || {
        loop {
            let (first, _) = intervals.find(|(_, is_accepted)| *is_accepted)?;
            match intervals.find(|(_, is_accepted)| !is_accepted) {
                None => return Some(first..=max),
                Some((end, _)) if first < end => return Some(first..=end - 1),
                // The range is empty.
                Some(_) => {}
            }
        }
    })
}
