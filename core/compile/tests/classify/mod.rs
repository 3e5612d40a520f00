//! Tests the compiled tables without a kernel. A model of the eBPF classifier reads the tables, and direct
//! evaluation of the rules gives the expected outcome.

#![allow(clippy::unwrap_used, reason = "a panic is how a test fails")]

mod judge;
mod limits;
mod many;
mod packet;
pub mod policies;
mod probes;
mod straight;
mod tables;
mod trees;

use proptest::prelude::*;
use sluice_abi::{dimension, features};
use sluice_compile::{ClassInput, compile};
use sluice_plan::NodePlan;
use sluice_policy::{Filter, Mode};

use self::packet::{Outcome, Packet};
use self::probes::probes;
use self::tables::Tables;

fn plan(filters: &[Filter]) -> NodePlan {
    compile(&ClassInput { filters: filters.iter().collect(), ..ClassInput::default() })
        .expect("within bounds")
}

/// The first probe on which tables and policy disagree.
fn disagreement(filters: &[Filter], plan: &NodePlan) -> Option<String> {
    let tables = Tables::decode(plan);
    let ordered = judge::ordered(filters);
    probes(filters).into_iter().find_map(|packet| {
        let expected = judge::judge(&ordered, &packet);
        let actual = tables.classify(&packet);
        (expected != actual).then(|| format!("{packet:?}: expected {expected:?}, tables returned {actual:?}"))
    })
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 100, ..ProptestConfig::default() })]

    #[test]
    fn tables_agree_with_random_policies(filters in policies::filters()) {
        prop_assert_eq!(disagreement(&filters, &plan(&filters)), None);
    }

    #[test]
    fn equal_input_in_any_order_gives_equal_bytes(filters in policies::filters()) {
        let mut reversed = filters.clone();
        reversed.reverse();
        prop_assert_eq!(plan(&filters), plan(&reversed));
    }
}

#[test]
fn a_dimension_that_no_rule_uses_costs_nothing() {
    let filters = policies::everything_dropped();
    let tables = plan(&filters).filters.tables;
    assert_eq!(tables.features, sluice_abi::Feature::Entries.bits() | sluice_abi::Feature::Straight.bits());
    assert!(tables.bounds.iter().all(Vec::is_empty));
}

/// The entry precedes the filter's rules. Without `allow_established`, the dimension is unused.
#[test]
fn established_lookup_is_compiled_only_with_allow_established() {
    let closed = policies::everything_dropped().remove(0);
    let open = Filter { allow_established: true, ..closed.clone() };
    let features = |filters: &[Filter]| plan(filters).filters.tables.features;
    assert_eq!(features(std::slice::from_ref(&closed)) & features::DETAILS, 0);
    let asked = features::dimension(dimension::ESTABLISHED);
    assert_eq!(features(std::slice::from_ref(&open)) & features::DETAILS, asked);

    let above = Filter { priority: 1, object: policies::empty("above").object, ..closed.clone() };
    let audited = Filter { mode: Mode::Audit, ..above.clone() };
    for (filters, established, other) in [
        (vec![open.clone()], "closed/_established", "closed/all"),
        (vec![audited, open.clone()], "closed/_established", "closed/all"),
        (vec![above, open.clone()], "above/all", "above/all"),
        (vec![Filter { mode: Mode::Audit, ..open }, closed], "closed/all", "closed/all"),
    ] {
        let tables = Tables::decode(&plan(&filters));
        for (taken, expected) in [(true, established), (false, other)] {
            let Outcome { dropped, decided, .. } =
                tables.classify(&Packet { established: taken, ..Packet::default() });
            let decided = decided.map(|(filter, rule)| format!("{filter}/{rule}"));
            assert_eq!(decided.as_deref(), Some(expected));
            assert_eq!(dropped, !expected.ends_with("_established"));
        }
    }
}

mod slow {
    use super::*;

    #[test]
    fn a_flipped_bit_is_found() {
        let filters = policies::sample();
        let sound = plan(&filters);
        assert_eq!(disagreement(&filters, &sound), None);
        let mut tried = 0;
        for flip in tables::flips(&sound) {
            let broken = flip.apply(&sound);
            assert!(disagreement(&filters, &broken).is_some(), "no probe detects {flip:?}");
            tried += 1;
        }
        assert!(tried > 20, "only {tried} flips");
    }
}
