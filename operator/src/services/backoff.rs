//! Keeps the Service controller from repeating a write before the watch shows its result, or too soon after a failure.

use std::collections::BTreeMap;
use std::time::Duration;

use backon::{BackoffBuilder, ExponentialBackoff, ExponentialBuilder};
use tokio::time::Instant;

const FIRST_DELAY: Duration = Duration::from_secs(1);
const MAX_DELAY: Duration = Duration::from_secs(30);
const DELAYS: ExponentialBuilder =
    ExponentialBuilder::new().with_min_delay(FIRST_DELAY).with_max_delay(MAX_DELAY).without_max_times();

struct Attempt {
    /// The resource version on which the write was based.
    version: String,
    failed: bool,
    /// The delays after further attempts.
    delays: ExponentialBackoff,
    retry_at: Instant,
}

/// The last attempt for each object that still needs a write.
#[derive(Default)]
pub struct Backoff {
    this_pass: BTreeMap<String, Attempt>,
    last_pass: BTreeMap<String, Attempt>,
}

impl Backoff {
    /// Carries the object's last attempt over to this pass, and returns whether the write may be tried now.
    ///
    /// A new version of the object ends the wait, except after a failure.
    pub fn admit(&mut self, object: &str, version: &str) -> bool {
        let Some(attempt) = self.last_pass.remove(object) else { return true };
        let is_due = attempt.retry_at <= Instant::now() || (!attempt.failed && attempt.version != version);
        self.this_pass.insert(object.to_owned(), attempt);
        is_due
    }

    pub fn record(&mut self, object: String, version: String, failed: bool) {
        let repeated = self.this_pass.remove(&object).filter(|last| last.failed || last.version == version);
        let mut delays = repeated.map_or_else(|| DELAYS.build(), |last| last.delays);
        let retry_at = Instant::now() + delays.next().unwrap_or(MAX_DELAY);
        self.this_pass.insert(object, Attempt { version, failed, delays, retry_at });
    }

    /// Forgets the objects that needed no write in this pass. Returns the time of the next retry.
    pub fn end_pass(&mut self) -> Option<Instant> {
        self.last_pass = std::mem::take(&mut self.this_pass);
        self.last_pass.values().map(|attempt| attempt.retry_at).min()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs a pass that wants to write one object, and returns whether it did.
    fn pass(backoff: &mut Backoff, version: &str, fails: bool) -> bool {
        let is_due = backoff.admit("shop", version);
        if is_due {
            backoff.record("shop".into(), version.into(), fails);
        }
        backoff.end_pass();
        is_due
    }

    #[tokio::test(start_paused = true)]
    async fn a_write_is_not_repeated_for_the_same_version() {
        let mut backoff = Backoff::default();
        assert_eq!(["1", "1", "2"].map(|version| pass(&mut backoff, version, false)), [true, false, true]);
        assert_eq!(backoff.end_pass(), None);
    }

    #[tokio::test(start_paused = true)]
    async fn failures_are_retried_at_growing_intervals_even_if_the_object_changes() {
        let (mut backoff, mut attempts) = (Backoff::default(), Vec::new());
        for second in 0..100 {
            attempts.extend(pass(&mut backoff, &second.to_string(), true).then_some(second));
            tokio::time::advance(Duration::from_secs(1)).await;
        }
        assert_eq!(attempts, [0, 1, 3, 7, 15, 31, 61, 91]);
    }
}
