//! Runs several scenarios in one cluster or fleet, so that a failure of one does not hide the results of the others.

use std::any::Any;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Instant;

/// The variable that names the only scenario to run.
const SELECTION: &str = "SLUICE_SCENARIO";

/// A chain of scenarios. When it is dropped, it prints each result, and fails the test if a scenario has failed.
///
/// Code between two scenarios runs as usual, so a failed setup still ends the test.
pub struct Scenarios {
    /// `None` selects every scenario.
    selected: Option<String>,
    outcomes: Vec<(String, Outcome)>,
}

enum Outcome {
    Passed,
    Failed { reason: String },
    NotSelected,
}

impl Scenarios {
    /// Selects the scenario that `SLUICE_SCENARIO` names, or all if it is not set.
    pub fn from_env() -> Scenarios {
        Scenarios::selecting(std::env::var(SELECTION).ok().as_deref())
    }

    pub fn selecting(name: Option<&str>) -> Scenarios {
        Scenarios { selected: name.map(str::to_owned), outcomes: Vec::new() }
    }

    /// Runs a scenario that fails with a panic.
    pub fn run(&mut self, name: &str, scenario: impl FnOnce()) {
        self.try_run(name, || {
            scenario();
            Ok(())
        });
    }

    /// Runs a scenario that fails with an error or a panic.
    pub fn try_run(&mut self, name: &str, scenario: impl FnOnce() -> anyhow::Result<()>) {
        if self.selected.as_ref().is_some_and(|selected| selected != name) {
            self.outcomes.push((name.to_owned(), Outcome::NotSelected));
            return;
        }
        // These lines also show the progress of a test that is killed at its timeout.
        println!("scenario {name} begins");
        let start = Instant::now();
        let outcome = match catch_unwind(AssertUnwindSafe(scenario)) {
            Ok(Ok(())) => Outcome::Passed,
            Ok(Err(error)) => {
                println!("{error:#}");
                Outcome::failed(&format!("{error:#}"))
            }
            Err(panic) => Outcome::failed(panic_message(&*panic)),
        };
        println!("scenario {name} {} after {:.1?}", outcome.label(), start.elapsed());
        self.outcomes.push((name.to_owned(), outcome));
    }

    fn report(&self) -> String {
        let line = |(name, outcome): &(String, Outcome)| match outcome {
            Outcome::Failed { reason } => format!("  {name} {}: {reason}\n", outcome.label()),
            Outcome::Passed | Outcome::NotSelected => format!("  {name} {}\n", outcome.label()),
        };
        self.outcomes.iter().map(line).collect()
    }
}

impl Drop for Scenarios {
    fn drop(&mut self) {
        let report = self.report();
        // A second panic would abort the process, and leave its cluster or its pins behind.
        if std::thread::panicking() {
            println!("the test has ended outside its scenarios:\n{report}");
            return;
        }
        if let Some(selected) = &self.selected {
            let exists = self.outcomes.iter().any(|(name, _)| name == selected);
            assert!(
                exists,
                "{SELECTION} names {selected}, but this test has only these scenarios:\n{report}"
            );
        }
        let failures = self.outcomes.iter().filter(|(_, outcome)| matches!(outcome, Outcome::Failed { .. }));
        let failed = failures.count();
        assert!(
            failed == 0,
            "{failed} of {} scenarios have failed, and the first failure may have caused the others:\n{report}",
            self.outcomes.len()
        );
        print!("{report}");
    }
}

impl Outcome {
    /// Keeps only the first line, because a message may end with long logs. The test's output has all of it.
    fn failed(message: &str) -> Outcome {
        Outcome::Failed { reason: message.lines().next().unwrap_or_default().to_owned() }
    }

    fn label(&self) -> &'static str {
        match self {
            Outcome::Passed => "passed",
            Outcome::Failed { .. } => "FAILED",
            Outcome::NotSelected => "was not selected",
        }
    }
}

fn panic_message(panic: &(dyn Any + Send)) -> &str {
    if let Some(message) = panic.downcast_ref::<String>() {
        return message;
    }
    panic.downcast_ref::<&str>().copied().unwrap_or("a panic without a message")
}
