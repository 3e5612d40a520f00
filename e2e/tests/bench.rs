//! Tests that the benchmarks measure what they claim to measure.
//!
//! No test asserts on a timing; the results belong in `docs/performance/benchmarks.md`.

use sluice_datapath::test_run::XdpAction;
use sluice_e2e::bench::{cases, end_to_end};

/// Any interface will do where nothing is timed.
const LOOPBACK: u32 = 1;
const REPEATED: u32 = 100;

#[test]
fn every_row_gets_its_verdict_ours_and_those_of_others() {
    if skips_privileged() {
        return;
    }
    let all = cases::all(LOOPBACK).unwrap();
    for row in &all.rows {
        let run = |program: &sluice_datapath::bench::Repeatable| program.run(&row.frame, REPEATED, LOOPBACK);
        assert_eq!(run(&row.program).unwrap(), row.expected, "{}", row.label.name);
        assert_eq!(run(&row.empty).unwrap(), XdpAction::Drop, "{}", row.label.name);
    }
    assert!(all.rows.iter().any(|row| row.label.name.starts_with("xdp-filter")));
    // Only `make bench` and `make test-upgrade` build the previous release.
    let without_release = std::env::var_os("SLUICE_FORMER").is_none().then_some(cases::RELEASE_MISSING);
    assert_eq!(all.missing, without_release.as_slice());
}

/// A measurement fails unless the kernel's counters confirm every verdict.
#[test]
fn every_end_to_end_row_is_measured() {
    if skips_privileged() {
        return;
    }
    let found = end_to_end::one_process(1).unwrap();
    let costs = |row: &end_to_end::Ratio| row.drops.is_finite() && row.passes.is_none_or(f64::is_finite);
    assert!(found.rows.iter().all(costs), "{found:?}");
    assert!(found.rows.iter().any(|row| row.passes.is_some()), "{found:?}");
    assert_eq!(found.missing, [""; 0]);
}

fn skips_privileged() -> bool {
    std::env::var_os("SLUICE_SKIP_PRIVILEGED").is_some_and(|value| value == "1")
}
