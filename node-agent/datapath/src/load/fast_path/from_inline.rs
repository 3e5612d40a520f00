//! Derives the fast path's rules from a plan's inlined comparisons.

use sluice_abi::{Config, EntryAction, MAX_SETS, Straight, dimension, tests};

use super::rule::{Action, Field, Rule, Shape, Test};

pub fn rules(config: &Config, shape: Shape) -> impl Iterator<Item = (usize, Rule)> {
    config.straight.iter().filter_map(move |one| Some((usize::from(one.entry), rule(one, config, shape)?)))
}

/// Returns `None` if no packet of the shape can match.
fn rule(one: &Straight, config: &Config, shape: Shape) -> Option<Rule> {
    let asks = |test: u16| one.tests & test != 0;
    let other_family = if shape.is_v6 { tests::FAMILY_V4 } else { tests::FAMILY_V6 };
    let other_protocol = asks(tests::PROTOCOL) && one.protocol != shape.protocol();
    if !asks(tests::APPLIES) || asks(tests::MALFORMED | other_family) || other_protocol {
        return None;
    }
    let mut all = Vec::new();
    for (test, field, [first, last]) in [
        (tests::DESTINATION_PORT, shape.destination_port(), one.destination_ports),
        (tests::SOURCE_PORT, shape.source_port(), one.source_ports),
    ] {
        all.extend(asks(test).then(|| Test::Ranges(field, vec![first.into()..=last.into()])));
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
            all.push(set_test(config, side, field, |set| sets >> set & 1 == 1)?);
        }
    }
    let action = match one.action {
        _ if asks(tests::ESTABLISHED) => Action::Defer,
        action if action == EntryAction::Drop as u8 => Action::Drop(one.slot.into()),
        _ => Action::Pass(Some(one.slot.into())),
    };
    all.retain(|test| !matches!(test, Test::Ranges(field, ranges) if *ranges == [0..=field.max()]));
    Some(Rule { tests: all, action })
}

fn prefix_test(field: Field, prefix: [u64; 2], mask: [u64; 2]) -> Test {
    let number = |[high, low]: [u64; 2]| (u128::from(high) << 64 | u128::from(low)) & field.max();
    Test::Ranges(field, vec![number(prefix)..=number(prefix) | !number(mask) & field.max()])
}

/// Tests for the wanted sets among those that the program looks up on this side. Returns `None` if there are none.
pub fn set_test(
    config: &Config,
    side: usize,
    field: Field,
    is_wanted: impl Fn(usize) -> bool,
) -> Option<Test> {
    let used = config.dimensions[side].intervals;
    let sets = (0..MAX_SETS).filter(|set| used >> set & 1 == 1 && is_wanted(*set));
    let places: Vec<u32> = sets.map(|set| config.set_places[set]).collect();
    (!places.is_empty()).then_some(Test::Sets(field, places))
}
