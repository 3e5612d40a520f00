//! Turns single results into a state that does not flap.

#[derive(Debug, Default)]
pub(crate) struct RiseFall {
    /// `None` until the first success, or until `fall` failures.
    healthy: Option<bool>,
    /// Consecutive results that contradict `healthy`.
    against: u32,
}

impl RiseFall {
    pub fn healthy(&self) -> Option<bool> {
        self.healthy
    }

    /// A new backend is healthy after one success. It needs as many failures as any other to become unhealthy.
    pub fn record(&mut self, success: bool, rise: u32, fall: u32) {
        if self.healthy == Some(success) {
            self.against = 0;
            return;
        }
        self.against += 1;
        let needed = match (success, self.healthy) {
            (true, None) => 1,
            (true, Some(_)) => rise,
            (false, _) => fall,
        };
        if self.against >= needed {
            *self = RiseFall { healthy: Some(success), against: 0 };
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the state after each result.
    fn states(rise: u32, fall: u32, results: &str) -> String {
        let mut state = RiseFall::default();
        let record = |result| {
            state.record(result == '+', rise, fall);
            state.healthy().map_or('?', |healthy| if healthy { '+' } else { '-' })
        };
        results.chars().map(record).collect()
    }

    #[test]
    fn the_first_success_is_enough_at_the_start() {
        assert_eq!(states(3, 3, "++"), "++");
        assert_eq!(states(3, 3, "--+"), "??+");
        assert_eq!(states(3, 3, "---"), "??-");
    }

    #[test]
    fn only_consecutive_failures_make_a_backend_unhealthy() {
        assert_eq!(states(2, 3, "+--+---"), "++++++-");
    }

    #[test]
    fn only_consecutive_successes_make_it_healthy_again() {
        assert_eq!(states(2, 1, "-+-++"), "----+");
    }
}
