//! Limits the CPU time of periodic conntrack scans to 2% of a core.

use std::time::Duration;

use nix::time::ClockId;

const BACKOFF_FACTOR: u32 = 50;

/// Runs `scan`, and returns its result with the pause before the next one. The pause exceeds `interval` only for a large table.
///
/// Time spent waiting for a CPU does not count. Otherwise a stall of 200 ms would leave stale records in place for 10 s.
pub fn with_pause<T>(interval: Duration, scan: impl FnOnce() -> T) -> (T, Duration) {
    let before = thread_cpu_time();
    let result = scan();
    (result, interval.max(thread_cpu_time().saturating_sub(before) * BACKOFF_FACTOR))
}

fn thread_cpu_time() -> Duration {
    ClockId::CLOCK_THREAD_CPUTIME_ID.now().map(Duration::from).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stalled_scan_does_not_delay_the_next_one() {
        let interval = Duration::from_secs(5);
        let ((), pause) = with_pause(interval, || std::thread::sleep(Duration::from_millis(200)));
        assert_eq!(pause, interval);
    }

    #[test]
    fn an_expensive_scan_delays_the_next_one() {
        let ((), pause) = with_pause(Duration::from_millis(100), || {
            let end = thread_cpu_time() + Duration::from_millis(20);
            while thread_cpu_time() < end {}
        });
        assert!(pause >= Duration::from_secs(1), "{pause:?}");
    }
}
