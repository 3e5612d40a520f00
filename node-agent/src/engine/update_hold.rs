//! Shares the engine between updates and other events.
//!
//! After an update, the other events that are ready go first, so that a stream of updates starves none of them.

use std::time::Duration;

use tokio::time::Instant;

/// The hold ends after this many iterations of the engine's loop.
const MAX_ITERATIONS: u32 = 11;
/// Each pod that starts or stops causes a slow event. The update that removes a terminating backend must not wait for all of them.
const MAX_TIME: Duration = Duration::from_millis(500);

/// Holds the next update back while other events are handled.
#[derive(Clone, Copy)]
pub struct UpdateHold {
    iterations_left: u32,
    until: Instant,
}

impl UpdateHold {
    pub fn starting_at(now: Instant) -> UpdateHold {
        UpdateHold { iterations_left: MAX_ITERATIONS, until: now + MAX_TIME }
    }

    /// Counts one iteration. Returns `None` once updates go first again.
    pub fn next(self, now: Instant) -> Option<UpdateHold> {
        if now >= self.until || self.iterations_left == 0 {
            return None;
        }
        Some(UpdateHold { iterations_left: self.iterations_left - 1, ..self })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fewer_slow_events_are_handled_before_the_next_update() {
        let turns = |milliseconds_each| {
            let start = Instant::now();
            let mut owed = UpdateHold::starting_at(start);
            let mut taken = 0;
            while let Some(next) = owed.next(start + Duration::from_millis(milliseconds_each) * taken) {
                (owed, taken) = (next, taken + 1);
            }
            taken
        };
        assert_eq!([1, 200, 2_000].map(turns), [11, 3, 1]);
    }
}
