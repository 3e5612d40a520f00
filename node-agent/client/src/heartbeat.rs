//! Schedules heartbeats on time slots that all agents share, so that the operator receives them in batches.

use std::time::Duration;

/// The number of shared time slots in one heartbeat interval.
const SLOTS_PER_INTERVAL: i64 = 30;

/// Returns the time from `now`, in Unix milliseconds, until the next heartbeat. It is `interval`, shortened by up to a thirtieth
/// to hit a slot. The operator then handles hundreds of heartbeats per wakeup.
pub(crate) fn until_next(interval: Duration, now: i64) -> Duration {
    let interval_ms = interval.as_millis() as i64;
    let slot_ms = (interval_ms / SLOTS_PER_INTERVAL).max(1);
    let past_slot_ms = (now + interval_ms).rem_euclid(slot_ms);
    Duration::from_millis((interval_ms - past_slot_ms).unsigned_abs())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn heartbeats_align_to_slots_and_are_never_late() {
        let interval = Duration::from_secs(30);
        for now in [0, 1, 999, 1_000, 1_766_000_123_456, -5] {
            let wait = until_next(interval, now);
            assert!(wait <= interval && wait > interval - Duration::from_secs(1), "{now}: {wait:?}");
            assert_eq!((now + wait.as_millis() as i64).rem_euclid(1_000), 0);
        }
        assert_eq!(until_next(Duration::from_millis(10), 7), Duration::from_millis(10));
    }
}
