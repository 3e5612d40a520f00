//! Merges a burst of change signals, so that the source is read only once for them.

use std::time::Duration;

use tokio::sync::mpsc;
use tokio::time::{Instant, timeout};

/// Limits the wait, so that a source that changes constantly is still read.
const MAX_WAIT: Duration = Duration::from_millis(100);

/// Waits until no change has arrived for `quiet`, or until [`MAX_WAIT`] has passed.
pub async fn debounce(changes: &mut mpsc::Receiver<()>, quiet: Duration) {
    let begun = Instant::now();
    while begun.elapsed() < MAX_WAIT {
        let has_changed = matches!(timeout(quiet, changes.recv()).await, Ok(Some(())));
        if !has_changed {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn constant_changes_do_not_postpone_the_read() {
        let (change, mut changes) = mpsc::channel(1);
        tokio::spawn(async move {
            while change.send(()).await.is_ok() {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        });
        let begun = Instant::now();
        debounce(&mut changes, Duration::from_millis(10)).await;
        assert!(begun.elapsed() < 2 * MAX_WAIT);
    }

    #[tokio::test(start_paused = true)]
    async fn a_burst_of_changes_causes_one_read() {
        let (change, mut changes) = mpsc::channel(1);
        let burst = tokio::spawn(async move {
            for _ in 0..5 {
                change.send(()).await.expect("received");
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
            change
        });
        debounce(&mut changes, Duration::from_millis(10)).await;
        let _open = burst.await.expect("the burst ends before the wait does");
        assert!(changes.try_recv().is_err(), "all of it was gathered");
    }
}
