//! Derives the fast path's rules from a plan's inlined comparisons.

use sluice_abi::shape::{Field, Shape, protocol_has_ports};
use sluice_abi::{Config, EntryAction, Straight, dimension, tests};

use super::rule::{Action, Established, Rule, Test};

pub fn rules(config: &Config, shape: Shape) -> impl Iterator<Item = Rule> {
    config.straight.iter().filter_map(move |one| rule(one, config, shape))
}

/// Returns `None` if no packet of the shape can match.
fn rule(one: &Straight, config: &Config, shape: Shape) -> Option<Rule> {
    let asks = |test: u16| one.tests & test != 0;
    let other_family = if shape.is_v6 { tests::FAMILY_V4 } else { tests::FAMILY_V6 };
    if !asks(tests::APPLIES) || asks(tests::MALFORMED | other_family) {
        return None;
    }
    let asks_ports = asks(tests::SOURCE_PORT | tests::DESTINATION_PORT);
    let mut all = Test::protocols(shape, |number| {
        let has_ports = protocol_has_ports(number) && (!shape.is_later() || asks(tests::LATER));
        (!asks(tests::PROTOCOL) || one.protocol == number) && (!asks_ports || has_ports)
    })?;
    for (test, field, [first, last]) in [
        (tests::DESTINATION_PORT, shape.destination_port(), one.destination_ports),
        (tests::SOURCE_PORT, shape.source_port(), one.source_ports),
    ] {
        all.extend(
            (asks(test) && shape.has_ports()).then(|| Test::Ranges(field, vec![first.into()..=last.into()])),
        );
    }
    for (test, field, prefix, mask) in [
        (tests::DESTINATION, shape.destination(), one.destination, one.destination_mask),
        (tests::SOURCE, shape.source(), one.source, one.source_mask),
    ] {
        all.extend(asks(test).then(|| prefix_test(field, prefix, mask)));
    }
    for (test, side, field, sets) in [
        (tests::SOURCE_SETS, dimension::SOURCE_SETS, shape.source(), one.source_sets),
        (tests::DESTINATION_SETS, dimension::DESTINATION_SETS, shape.destination(), one.destination_sets),
    ] {
        if asks(test) {
            all.push(Test::sets(config, side, field, |set| sets >> set & 1 == 1)?);
        }
    }
    all.retain(|test| !matches!(test, Test::Ranges(field, ranges) if *ranges == [0..=field.max()]));
    // The compiler inlines no other actions.
    let action = match EntryAction::from_number(one.action) {
        Some(EntryAction::Pass) => Action::Pass,
        Some(EntryAction::Drop) => Action::Drop,
        _ => Action::Defer,
    };
    let established = if asks(tests::ESTABLISHED) { Established::Required } else { Established::Ignored };
    Some(Rule { slot: one.slot.into(), tests: all, established, ..Rule::always(one.entry, action) })
}

fn prefix_test(field: Field, prefix: [u64; 2], mask: [u64; 2]) -> Test {
    let number = |[high, low]: [u64; 2]| (u128::from(high) << 64 | u128::from(low)) & field.max();
    Test::Ranges(field, vec![number(prefix)..=number(prefix) | !number(mask) & field.max()])
}
