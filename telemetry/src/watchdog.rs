//! Detects a stalled event loop.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::time::Instant;

/// A loop counts as stalled if one iteration takes longer than this.
pub const MAX_ITERATION: Duration = Duration::from_secs(60);
/// Marks a loop that has not started or has ended normally.
const DISARMED: u64 = u64::MAX;

/// Records a heartbeat for each iteration of a loop.
#[derive(Clone, Debug)]
pub struct Watchdog {
    begun: Instant,
    /// Milliseconds from `begun` to the last beat.
    last: Arc<AtomicU64>,
}

impl Default for Watchdog {
    fn default() -> Watchdog {
        Watchdog { begun: Instant::now(), last: Arc::new(AtomicU64::new(DISARMED)) }
    }
}

impl Watchdog {
    pub fn beat(&self) {
        let elapsed_ms = u64::try_from(self.begun.elapsed().as_millis()).unwrap_or(DISARMED - 1);
        self.last.store(elapsed_ms, Ordering::Relaxed);
    }

    /// Disarms the watchdog after the loop has ended normally.
    pub fn disarm(&self) {
        self.last.store(DISARMED, Ordering::Relaxed);
    }

    /// Returns the time since the last heartbeat if the loop has stalled.
    pub fn missed(&self) -> Option<Duration> {
        let last = self.last.load(Ordering::Relaxed);
        if last == DISARMED {
            return None;
        }
        let silent = self.begun.elapsed().saturating_sub(Duration::from_millis(last));
        (silent > MAX_ITERATION).then_some(silent)
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_a_running_loop_counts_as_stalled() {
        let watchdog = Watchdog::default();
        advance(2 * MAX_ITERATION).await;
        assert_eq!(watchdog.missed(), None, "the loop has not started");
        watchdog.beat();
        advance(MAX_ITERATION).await;
        assert_eq!(watchdog.missed(), None);
        advance(Duration::from_secs(5)).await;
        assert_eq!(watchdog.missed(), Some(MAX_ITERATION + Duration::from_secs(5)));
        watchdog.beat();
        assert_eq!(watchdog.missed(), None);
        advance(2 * MAX_ITERATION).await;
        watchdog.disarm();
        assert_eq!(watchdog.missed(), None);
    }
}
