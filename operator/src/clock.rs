//! The wall clock and a monotonic clock.

use std::sync::LazyLock;

use sluice_index::Monotonic;
use tokio::time::Instant;

/// Simultaneous readings of both clocks.
#[derive(Clone, Copy, Debug)]
pub struct Timestamps {
    pub monotonic: Monotonic,
    /// Unix milliseconds.
    pub wall: i64,
}

impl Timestamps {
    pub fn now() -> Timestamps {
        Timestamps { monotonic: monotonic_now(), wall: now() }
    }

    /// Converts a time to Unix milliseconds.
    pub fn to_wall(self, time: Monotonic) -> i64 {
        self.wall - (self.monotonic - time)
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

pub fn monotonic_now() -> Monotonic {
    #[cfg(test)]
    if let Some(simulated) = crate::simulation::steady() {
        return Monotonic(simulated);
    }
    let (origin, wall_at_origin) = &*STARTED;
    Monotonic(*wall_at_origin) + i64::try_from(origin.elapsed().as_millis()).unwrap_or(i64::MAX)
}

fn wall() -> i64 {
    jiff::Timestamp::now().as_millisecond()
}
