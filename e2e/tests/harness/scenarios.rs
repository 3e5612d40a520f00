//! Tests that a chain runs and reports every scenario.

use std::panic::{AssertUnwindSafe, catch_unwind};

use anyhow::anyhow;
use sluice_e2e::harness::scenarios::Scenarios;

/// Returns the message with which a test fails.
fn failure_of(test: impl FnOnce()) -> String {
    let panic = catch_unwind(AssertUnwindSafe(test)).expect_err("the test fails");
    *panic.downcast::<String>().expect("the message is formatted")
}

#[test]
fn a_chain_continues_after_a_panic_and_an_error_and_then_fails_with_the_list() {
    let message = failure_of(|| {
        let mut scenarios = Scenarios::selecting(None);
        scenarios.run("literal", || panic!("no answer"));
        scenarios.run("formatted", || panic!("{} packets are lost\na long log", std::hint::black_box(3)));
        scenarios.try_run("error", || Err(anyhow!("timed out").context("no VIP")));
        scenarios.run("last", || {});
    });

    let lines = Vec::from_iter(message.lines().map(str::trim));
    assert!(lines[0].starts_with("3 of 4 scenarios have failed"), "{message}");
    let expected = [
        "literal FAILED: no answer",
        "formatted FAILED: 3 packets are lost",
        "error FAILED: no VIP: timed out",
        "last passed",
    ];
    assert_eq!(lines[1..], expected);
}

#[test]
fn only_the_selected_scenario_runs() {
    let mut ran = Vec::new();
    let mut scenarios = Scenarios::selecting(Some("second"));
    for name in ["first", "second", "third"] {
        scenarios.run(name, || ran.push(name));
    }
    assert_eq!(ran, ["second"]);
}

#[test]
fn a_mistyped_selection_fails_the_test() {
    let message = failure_of(|| Scenarios::selecting(Some("frist")).run("first", || {}));
    assert!(message.contains("names frist") && message.contains("first was not selected"), "{message}");
}

#[test]
fn a_failed_setup_ends_the_test_with_its_own_message() {
    let message = failure_of(|| {
        let mut scenarios = Scenarios::selecting(None);
        scenarios.run("first", || panic!("no answer"));
        std::panic::panic_any("no cluster".to_owned());
    });
    assert_eq!(message, "no cluster");
}
