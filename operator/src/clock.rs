//! The wall clock and a monotonic clock, both in Unix milliseconds.

use std::sync::LazyLock;

use tokio::time::Instant;

/// Simultaneous readings of both clocks, in Unix milliseconds.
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

/// The origin of the monotonic clock, and the wall-clock time at that instant.
static STARTED: LazyLock<(Instant, i64)> = LazyLock::new(|| (Instant::now(), wall()));

/// Returns the wall-clock time in Unix milliseconds. Use it for the timestamps in objects.
pub fn now() -> i64 {
    #[cfg(test)]
    if let Some(simulated) = crate::simulation::clock() {
        return simulated;
    }
    wall()
}

/// Returns Unix milliseconds that are unaffected by changes of the system clock. Use it for durations, such as node timeouts
/// and the hold time of a wave.
pub fn monotonic_ms() -> i64 {
    #[cfg(test)]
    if let Some(simulated) = crate::simulation::steady() {
        return simulated;
    }
    let (origin, wall_at_origin) = &*STARTED;
    wall_at_origin.saturating_add(i64::try_from(origin.elapsed().as_millis()).unwrap_or(i64::MAX))
}

fn wall() -> i64 {
    jiff::Timestamp::now().as_millisecond()
}
