//! Tests the reconciler against the fake driver.

use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use sluice_plan::QueueRule;

use super::fake::Fake;
use super::rule;
use crate::ntuple::NtupleError;
use crate::ntuple::driver::Feature;
use crate::ntuple::filter::Filter;
use crate::ntuple::reconcile::reconcile;

fn set(nic: &mut Fake, rules: &[QueueRule], installed: &[u32]) -> Result<Vec<u32>, NtupleError> {
    reconcile(nic, "eth0", rules, installed)
}

fn filter(port: u16, queue: u32) -> Filter {
    Filter::encode(&rule(port, queue)).unwrap()
}

#[test]
fn appending_or_editing_a_rule_leaves_the_others_in_place() {
    for driver_chooses in [false, true] {
        let mut nic = Fake::new(16, driver_chooses);
        let installed = set(&mut nic, &[rule(1, 1), rule(2, 2)], &[]).unwrap();
        let installed = set(&mut nic, &[rule(1, 1), rule(2, 2), rule(3, 3)], &installed).unwrap();
        assert_eq!(nic.writes, 3);
        let installed = set(&mut nic, &[rule(1, 1), rule(2, 7), rule(3, 3)], &installed).unwrap();
        assert_eq!(nic.writes, 5);
        assert!(set(&mut nic, &[], &installed).unwrap().is_empty());
        assert!(nic.filters.is_empty());
    }
}

#[test]
fn i40e_keeps_an_unchanged_filter_and_takes_every_edit() {
    let mut nic = Fake { name: "i40e", ..Fake::new(16, false) };
    let mut installed = Vec::new();
    for (address, length) in [("192.0.2.1", 32), ("2001:db8::1", 128)] {
        let host = (address.parse().unwrap(), length);
        // Each bit selects one field. Counting down makes some edits only remove a field.
        for fields in (0..16).rev() {
            let has = |bit: u8| fields & (1 << bit) != 0;
            let rules = [QueueRule {
                is_ipv6: length == 128,
                source: has(0).then_some(host),
                destination: has(1).then_some(host),
                source_port: has(2).then_some(53),
                destination_port: has(3).then_some(if has(0) { 256 } else { 0 }),
                ..rule(53, 1)
            }];
            installed = set(&mut nic, &rules, &installed).unwrap();
            assert_eq!(nic.filters, [(8, Filter::encode(&rules[0]).unwrap())].into());
            let writes = nic.writes;
            set(&mut nic, &rules, &installed).unwrap();
            assert_eq!(nic.writes, writes, "{rules:?}");
        }
    }
}

#[test]
fn the_first_of_two_equal_matches_wins() {
    let mut nic = Fake::new(16, false);
    assert_eq!(set(&mut nic, &[rule(53, 1), rule(53, 2)], &[]).unwrap(), [8]);
    assert_eq!(nic.filters[&8], filter(53, 1));
}

#[test]
fn lost_filters_return_and_a_foreign_filter_in_their_place_stays() {
    let mut nic = Fake::new(16, false);
    let rules = [rule(1, 1), rule(2, 2)];
    let installed = set(&mut nic, &rules, &[]).unwrap();
    let mut dropping = filter(9, 0);
    dropping.ring_cookie = u64::MAX;
    nic.filters = [(installed[0], dropping)].into();
    assert_eq!(set(&mut nic, &rules, &installed).unwrap(), [9, 10]);
    assert_eq!(nic.filters, [(8, dropping), (9, filter(1, 1)), (10, filter(2, 2))].into());
}

#[test]
fn errors_name_the_rule_the_driver_the_answer_and_the_fix() {
    let nic = || Fake::new(16, false);
    let source =
        |address: &str, length| QueueRule { source: Some((address.parse().unwrap(), length)), ..rule(53, 1) };
    let foreign = Fake { filters: [(3, filter(53, 0))].into(), ..nic() };
    for (mut nic, rules, problem, fix) in [
        (
            Fake { ntuple: Feature::Unavailable, ..nic() },
            vec![rule(53, 1)],
            "not supported",
            "remove spec.steering",
        ),
        (
            Fake { ntuple: Feature::Off, ..nic() },
            vec![rule(53, 1)],
            "not supported",
            "`ethtool -K eth0 ntuple on`",
        ),
        (nic(), vec![rule(1, 7), rule(53, 8)], "queue 8 does not exist", "a queue below 8"),
        (Fake::new(1, false), vec![rule(1, 1), rule(53, 1)], "room for 1 of 2", "`ethtool -n eth0`"),
        (Fake::new(1, true), vec![rule(1, 1), rule(53, 1)], "No space left", "`ethtool -n eth0`"),
        (nic(), vec![rule(1, 1), source("192.0.2.0", 24)], "Invalid argument", "use single addresses"),
        (foreign, vec![rule(53, 1)], "another owner's filter", "`ethtool -N eth0 delete 3`"),
        (nic(), vec![source("192.0.2.0", 33)], "longer than its address", "correct the rule"),
        (nic(), vec![source("2001:db8::", 32)], "other IP family", "correct the rule"),
        (nic(), vec![QueueRule { protocol: 1, ..rule(53, 1) }], "not TCP, UDP or SCTP", "correct the rule"),
    ] {
        let before = nic.filters.clone();
        let message = set(&mut nic, &rules, &[]).unwrap_err().to_string();
        assert!(
            message.starts_with("cannot program steering rule port-53 on eth0 (driver fake): "),
            "{message}"
        );
        assert!(message.contains(problem) && message.contains(fix), "{message}");
        assert_eq!(nic.filters, before, "{message}");
    }
}

#[test]
fn a_failed_rollback_is_reported_and_the_next_call_recovers() {
    let mut nic = Fake { failing_writes: vec![2, 3], ..Fake::new(16, false) };
    let error = set(&mut nic, &[rule(1, 1), rule(2, 2)], &[]).unwrap_err();
    assert!(error.to_string().contains("restoring the previous filters also failed"), "{error}");
    assert_eq!(error.installed(), [8]);
    assert!(set(&mut nic, &[], error.installed()).unwrap().is_empty());
    assert!(nic.filters.is_empty());
}

fn rules() -> impl Strategy<Value = Vec<QueueRule>> {
    let ports = prop::sample::subsequence(vec![1u16, 2, 3, 4, 5, 6], 0..=6).prop_shuffle();
    (ports, any::<[bool; 6]>()).prop_map(|(ports, queues)| {
        ports.into_iter().zip(queues).map(|(port, queue)| rule(port, queue.into())).collect()
    })
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), cases: 512, ..ProptestConfig::default() })]

    #[test]
    fn edits_are_atomic_ordered_idempotent_and_spare_other_owners(
        driver_chooses: bool,
        foreign in prop::collection::btree_set(0..8u32, 0..5),
        edits in prop::collection::vec((rules(), 1..20usize), 1..6),
    ) {
        let mut nic = Fake::new(8, driver_chooses);
        nic.filters = foreign.iter().map(|&location| (location, filter(100 + location as u16, 0))).collect();
        let others = nic.filters.clone();
        let (mut installed, mut expected) = (Vec::new(), Vec::new());
        for (rules, failing_write) in edits {
            nic.failing_writes = vec![nic.writes + failing_write];
            match set(&mut nic, &rules, &installed) {
                Ok(locations) => {
                    let writes = nic.writes;
                    prop_assert_eq!(&set(&mut nic, &rules, &locations).unwrap(), &locations);
                    prop_assert_eq!(nic.writes, writes);
                    installed = locations;
                    expected = rules.iter().map(|rule| Filter::encode(rule).unwrap()).collect();
                }
                Err(error) => {
                    prop_assert!(nic.writes >= nic.failing_writes[0] || rules.len() + others.len() > 8, "{}", error);
                    installed = error.installed().to_vec();
                    // A full table and the injected fault together can break the rollback.
                    if error.failure.rollback.is_some() {
                        expected = installed.iter().map(|location| nic.filters[location]).collect();
                    }
                }
            }
            let mut rest = nic.filters.clone();
            let own: Vec<Filter> = installed.iter().map(|location| rest.remove(location).unwrap()).collect();
            prop_assert_eq!(&rest, &others);
            if driver_chooses {
                prop_assert!(own.len() == expected.len() && expected.iter().all(|filter| own.contains(filter)));
            } else {
                prop_assert_eq!(&own, &expected);
            }
        }
    }
}
