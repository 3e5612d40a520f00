//! Derives the fast path's rules from a plan's inlined comparisons.
#![expect(clippy::single_range_in_vec_init, reason = "a rule matches a list of ranges")]

use sluice_abi::shape::{Field, Shape, protocol_has_ports};
use sluice_abi::{Config, EntryAction, Straight, dimension, tests};

use super::rule::{Action, Established, Rule, Test};

pub fn rules(config: &Config, shape: Shape) -> impl Iterator<Item = Rule> {
    config.straight.iter().filter_map(move |comparison| rule(comparison, config, shape))
}

/// Returns `None` if no packet of the shape can match.
fn rule(comparison: &Straight, config: &Config, shape: Shape) -> Option<Rule> {
    let has_test = |test: u16| comparison.tests & test != 0;
    let other_family = if shape.is_v6 { tests::FAMILY_V4 } else { tests::FAMILY_V6 };
    if !has_test(tests::APPLIES) || has_test(tests::MALFORMED | other_family) {
        return None;
    }
    let tests_ports = has_test(tests::SOURCE_PORT | tests::DESTINATION_PORT);
    let mut rule_tests = Test::protocols(shape, |number| {
        let has_ports = protocol_has_ports(number) && (!shape.is_later() || has_test(tests::LATER));
        (!has_test(tests::PROTOCOL) || comparison.protocol == number) && (!tests_ports || has_ports)
    })?;
    if has_test(tests::DESTINATION_PORT) && shape.has_ports() {
        rule_tests.push(port_test(shape.destination_port(), comparison.destination_ports));
    }
    if has_test(tests::SOURCE_PORT) && shape.has_ports() {
        rule_tests.push(port_test(shape.source_port(), comparison.source_ports));
    }
    if has_test(tests::DESTINATION) {
        rule_tests.push(prefix_test(
            shape.destination(),
            comparison.destination,
            comparison.destination_mask,
        ));
    }
    if has_test(tests::SOURCE) {
        rule_tests.push(prefix_test(shape.source(), comparison.source, comparison.source_mask));
    }
    if has_test(tests::SOURCE_SETS) {
        let is_wanted = |set: usize| comparison.source_sets >> set & 1 == 1;
        rule_tests.push(Test::sets(config, dimension::SOURCE_SETS, shape.source(), is_wanted)?);
    }
    if has_test(tests::DESTINATION_SETS) {
        let is_wanted = |set: usize| comparison.destination_sets >> set & 1 == 1;
        rule_tests.push(Test::sets(config, dimension::DESTINATION_SETS, shape.destination(), is_wanted)?);
    }
    // A test that accepts every value needs no code.
    rule_tests.retain(|test| !matches!(test, Test::Ranges(field, ranges) if *ranges == [0..=field.max()]));
    // The compiler inlines no other actions.
    let action = match EntryAction::from_number(comparison.action) {
        Some(EntryAction::Pass) => Action::Pass,
        Some(EntryAction::Drop) => Action::Drop,
        _ => Action::Defer,
    };
    let established = if has_test(tests::ESTABLISHED) { Established::Required } else { Established::Ignored };
    Some(Rule {
        slot: comparison.slot.into(),
        tests: rule_tests,
        established,
        ..Rule::always(comparison.entry, action)
    })
}

fn port_test(field: Field, [first, last]: [u16; 2]) -> Test {
    Test::Ranges(field, vec![first.into()..=last.into()])
}

fn prefix_test(field: Field, prefix: [u64; 2], mask: [u64; 2]) -> Test {
    let number = |[high, low]: [u64; 2]| (u128::from(high) << 64 | u128::from(low)) & field.max();
    let first = number(prefix);
    let host_bits = !number(mask) & field.max();
    Test::Ranges(field, vec![first..=first | host_bits])
}
