//! Exponential backoff with full jitter between connection attempts.
//!
//! The jitter keeps a fleet that lost its operator from reconnecting all at once.

use std::time::Duration;

use rand::RngExt;

/// The count stops here, so that the factor of the next delay fits into a `u32`.
const MAX_ATTEMPTS: u32 = 30;

pub(crate) struct Backoff {
    min_delay: Duration,
    max_delay: Duration,
    attempts: u32,
}

impl Backoff {
    pub fn new((min_delay, max_delay): (Duration, Duration)) -> Backoff {
        Backoff { min_delay, max_delay, attempts: 0 }
    }

    /// Returns a uniformly random delay between `min_delay` and a limit that doubles with each attempt, up to `max_delay`.
    pub fn next(&mut self, random: &mut impl RngExt) -> Duration {
        let doubled = self.min_delay.saturating_mul(2u32.saturating_pow(self.attempts + 1));
        self.attempts = self.attempts.saturating_add(1).min(MAX_ATTEMPTS);
        let limit = doubled.min(self.max_delay).max(self.min_delay);
        random.random_range(self.min_delay..=limit)
    }

    /// Restarts the backoff after a successful connection.
    pub fn reset(&mut self) {
        self.attempts = 0;
    }
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng;
    use rand::rngs::StdRng;

    use super::*;

    #[test]
    fn delays_grow_to_the_limit_and_stay_within_it() {
        let min_delay = Duration::from_millis(200);
        let max_delay = Duration::from_secs(30);
        let mut random = StdRng::seed_from_u64(1);
        let mut longest = [Duration::ZERO; 40];
        for _ in 0..200 {
            let mut backoff = Backoff::new((min_delay, max_delay));
            for slot in &mut longest {
                let wait = backoff.next(&mut random);
                assert!((min_delay..=max_delay).contains(&wait), "{wait:?}");
                *slot = wait.max(*slot);
            }
        }
        assert!(longest[0] <= Duration::from_millis(400));
        assert!(longest[39] > Duration::from_secs(25), "{:?}", longest[39]);
        let mut backoff = Backoff::new((min_delay, max_delay));
        (0..20).for_each(|_| _ = backoff.next(&mut random));
        backoff.reset();
        assert!(backoff.next(&mut random) <= Duration::from_millis(400));
    }
}
