//! The measurements behind the program `bench`. They tolerate the noise of a shared machine.
//!
//! Per-packet cost is a ratio to the cost of an empty program. The two run alternately, in intervals short enough that both see
//! the same machine load. `docs/performance/benchmarks.md` has the method and the results.

use std::io;

pub mod bans;
pub mod bgp;
pub mod cases;
mod chart;
pub mod clients;
pub mod defences;
pub mod detector;
pub mod edits;
pub mod end_to_end;
pub mod floods;
mod former;
pub mod idle;
pub mod latency;
pub mod overload;
mod policy;
pub mod programs;
pub mod report;
mod sampling;
pub mod scale;
pub mod sets;

pub use sampling::{Rounds, one_process};

/// How often each round compares the empty program with itself. This control must be less noisy than the rows that it validates.
const CONTROL_SAMPLES: usize = 3;

/// Returns the lower of the two middle values if their count is even.
pub fn median(values: impl IntoIterator<Item = f64>) -> f64 {
    let mut values: Vec<f64> = values.into_iter().collect();
    values.sort_by(f64::total_cmp);
    values.get(values.len().saturating_sub(1) / 2).copied().unwrap_or(f64::NAN)
}

/// Retries `work` whenever a signal interrupts a test run, so that suspending the process does not fail the benchmark.
fn uninterrupted<T>(mut work: impl FnMut() -> anyhow::Result<T>) -> anyhow::Result<T> {
    let interrupted = |cause: &(dyn std::error::Error + 'static)| {
        cause.downcast_ref::<io::Error>().is_some_and(|error| error.kind() == io::ErrorKind::Interrupted)
    };
    loop {
        match work() {
            Err(error) if error.chain().any(interrupted) => {}
            done => return done,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn interrupted_work_is_retried() {
        let mut answers = vec![Ok(1), Err(io::Error::from(io::ErrorKind::Interrupted))];
        assert_eq!(uninterrupted(|| Ok(answers.pop().unwrap()?)).unwrap(), 1);
        uninterrupted::<()>(|| Err(io::Error::from(io::ErrorKind::NotFound))?).unwrap_err();
    }
}
