//! Exponential backoff with full jitter between connection attempts.
//!
//! The jitter keeps a fleet that lost its operator from reconnecting all at once.

use std::time::Duration;

use backon::{BackoffBuilder, ExponentialBackoff, ExponentialBuilder};
use rand::RngExt;

pub(crate) struct Backoff {
    min_delay: Duration,
    max_delay: Duration,
    /// The upper limit of each coming delay.
    limits: ExponentialBackoff,
}

impl Backoff {
    pub fn new((min_delay, max_delay): (Duration, Duration)) -> Backoff {
        let limits = ExponentialBuilder::new().with_min_delay(2 * min_delay).with_max_delay(max_delay);
        Backoff { min_delay, max_delay, limits: limits.without_max_times().build() }
    }

    /// Returns a uniformly random delay between `min_delay` and a limit that doubles with each attempt, up to `max_delay`.
    pub fn next(&mut self, random: &mut impl RngExt) -> Duration {
        let limit = self.limits.next().unwrap_or(self.max_delay);
        random.random_range(self.min_delay..=limit.max(self.min_delay))
    }

    /// Restarts the backoff after a successful connection.
    pub fn reset(&mut self) {
        *self = Backoff::new((self.min_delay, self.max_delay));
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
