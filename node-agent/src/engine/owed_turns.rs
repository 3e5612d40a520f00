//! Shares the engine between updates and other events.
//!
//! After an update, the other events that are ready go first, so that a stream of updates starves none of them.

use std::time::Duration;

use tokio::time::Instant;

const MAX_TURNS: u32 = 11;
/// Each pod that starts or stops causes a slow event. The update that removes a terminating backend must not wait for all of them.
const MAX_TIME: Duration = Duration::from_millis(500);

#[derive(Clone, Copy)]
pub struct OwedTurns {
    left: u32,
    until: Instant,
}

impl OwedTurns {
    pub fn starting_at(now: Instant) -> OwedTurns {
        OwedTurns { left: MAX_TURNS, until: now + MAX_TIME }
    }

    /// Takes one turn. Returns `None` once updates go first again.
    pub fn next(self, now: Instant) -> Option<OwedTurns> {
        (now < self.until).then_some(OwedTurns { left: self.left.checked_sub(1)?, ..self })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slow_events_get_fewer_turns_before_the_next_update() {
        let turns = |milliseconds_each| {
            let start = Instant::now();
            let (mut owed, mut taken) = (OwedTurns::starting_at(start), 0);
            while let Some(next) = owed.next(start + Duration::from_millis(milliseconds_each) * taken) {
                (owed, taken) = (next, taken + 1);
            }
            taken
        };
        assert_eq!([1, 200, 2_000].map(turns), [11, 3, 1]);
    }
}
