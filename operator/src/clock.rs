//! The wall clock and a monotonic clock, both in Unix milliseconds.

use std::sync::LazyLock;

use tokio::time::Instant;

/// What both say at one moment, in Unix milliseconds.
#[derive(Clone, Copy, Debug)]
pub struct Timestamps {
    pub monotonic: i64,
    pub wall: i64,
}

impl Timestamps {
    pub fn now() -> Timestamps {
        Timestamps { monotonic: monotonic_ms(), wall: now() }
    }
}

/// When this process began.
static STARTED: LazyLock<(Instant, i64)> = LazyLock::new(|| (Instant::now(), wall()));

/// Unix milliseconds, as the machine has them now: for the times that objects name.
pub fn now() -> i64 {
    #[cfg(test)]
    if let Some(simulated) = crate::simulation::clock() {
        return simulated;
    }
    wall()
}

/// Unix milliseconds, as if nobody had set the clock since this process began: for how long a node has been silent, or a wave
/// has held.
pub fn monotonic_ms() -> i64 {
    #[cfg(test)]
    if let Some(simulated) = crate::simulation::steady() {
        return simulated;
    }
    let (begun, then) = &*STARTED;
    then.saturating_add(i64::try_from(begun.elapsed().as_millis()).unwrap_or(i64::MAX))
}

fn wall() -> i64 {
    jiff::Timestamp::now().as_millisecond()
}
