//! The backoff between retransmissions.

use std::time::Duration;

use tokio::time::Instant;

/// The times at which an unanswered packet is sent again. TCP's usual first retry after one second would come too late for a check.
pub struct Resend(Duration);

impl Resend {
    const MIN_DELAY: Duration = Duration::from_millis(50);
    const MAX_DELAY: Duration = Duration::from_millis(400);

    pub fn new() -> Resend {
        Resend(Duration::ZERO)
    }

    /// Doubles the delay, and returns the time of the next retransmission.
    pub fn next(&mut self) -> Instant {
        self.0 = (self.0 * 2).clamp(Resend::MIN_DELAY, Resend::MAX_DELAY);
        Instant::now() + self.0
    }
}
