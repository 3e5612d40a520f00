//! Tests the schedule of the address set audit and the repair of altered sets.

use std::sync::Arc;

use sluice_plan::{Hash, NodePlan};
use sluice_testkit::{disk, netns};

use super::*;
use crate::{Datapath, Drift, KernelSet, KernelSets, State};

const PERIOD: Duration = Duration::from_secs(60);

#[test]
fn every_set_is_read_within_the_period_and_one_at_a_time() {
    let names: Vec<String> = (0..64).map(|number| format!("set-{number}")).collect();
    let (mut cursor, begun) = (AuditCursor::default(), Instant::now());
    assert_eq!(cursor.next(names.iter(), PERIOD, begun), None, "new sets count as read");
    let mut last: BTreeMap<&str, Duration> = BTreeMap::new();
    for step in 1..1000 {
        let at = Duration::from_millis(250 * step);
        if let Some(name) = cursor.next(names.iter(), PERIOD, begun + at) {
            let before = last.insert(name, at).unwrap_or_default();
            assert!(at - before <= PERIOD, "{name} after {:?}", at - before);
        }
    }
    let (end, all) = (Duration::from_millis(250 * 999), last.len());
    assert_eq!(all, 64);
    assert!(last.values().all(|at| end - *at <= PERIOD));
}

#[test]
fn an_altered_set_is_detected_and_rebuilt() {
    if sluice_testkit::skips_privileged() {
        return;
    }
    // The namespaces are destroyed when the thread exits.
    let test = std::thread::spawn(|| {
        netns::enter_new().expect("a network namespace");
        disk::mount_private_bpffs("/sys/fs/bpf".as_ref()).expect("a BPF file system");
        check_repair_of_altered_set(
            Datapath::open("/sys/fs/bpf/sluice".into(), State::default()).expect("open"),
        );
    });
    test.join().expect("the test passes");
}

fn check_repair_of_altered_set(mut datapath: Datapath) {
    let contents = ["192.0.2.0/24".parse::<ipnet::IpNet>().expect("a prefix")].into_iter().collect();
    let set = Arc::new(KernelSet::make_open(Hash([1; 32]), contents).expect("a set"));
    let sets: KernelSets = [("bad".to_owned(), set.clone())].into();
    datapath.offer_sets(sets);
    let plan = NodePlan { sets: vec!["bad".into()], ..NodePlan::default() };
    datapath.apply(&plan, &[]).expect("a plan with a set");
    let begun = Instant::now();
    let mut recheck = |after: Duration| {
        datapath.recheck_sets(PERIOD, begun + after).expect("the set is readable");
        datapath.drift(&[])
    };
    assert_eq!(recheck(Duration::ZERO), []);
    set.alter().expect("the map is not frozen");
    assert_eq!(recheck(PERIOD / 4), [], "the audit is not due yet");
    let altered = Drift::AlteredSet { set: "bad".into() };
    assert_eq!(recheck(PERIOD), [altered]);
    datapath.interfaces_changed(&[]).expect("repaired");
    assert_eq!(datapath.drift(&[]), []);
    let repaired = &datapath.sets()["bad"];
    assert!(repaired.is_intact().expect("the set is readable") && !Arc::ptr_eq(repaired, &set));
}
