//! Decides when a check runs, and which of its results count.

use std::time::{Duration, Instant};

use super::check::{Check, CheckId, Failure, Health, Pong};

/// A new backend gets no traffic until it passes, so it is retried after a pause that doubles between these limits.
const FIRST_RETRY: Duration = Duration::from_millis(20);
const LAST_RETRY: Duration = Duration::from_millis(250);

#[derive(Default)]
pub struct CheckState {
    /// `None` until the first success, or until `fall` failures.
    healthy: Option<bool>,
    /// The consecutive results that contradict `healthy`.
    contradictions: u32,
    last_failure: Failure,
    /// The start of the last attempt that counted towards `rise` or `fall`.
    counted_at: Option<Instant>,
    /// The pause before the next attempt, while the backend's health is unknown.
    retry: Duration,
}

impl CheckState {
    /// Returns the check with its `pace` as its interval and timeout, once the backend's health is known.
    pub fn paced(&self, check: &Check) -> Check {
        let pace = if self.health().is_some() { check.pace } else { None };
        Check {
            interval: pace.unwrap_or(check.interval),
            timeout: pace.unwrap_or(check.timeout),
            ..check.clone()
        }
    }

    /// Takes the result of an attempt. The quick retries of a new backend count as at most one failure per interval.
    pub fn record(&mut self, check: &Check, started: Instant, result: Result<(), Failure>) {
        let is_retry =
            self.health().is_none() && self.counted_at.is_some_and(|last| started < last + check.interval);
        if result.is_ok() || !is_retry {
            self.count(result.is_ok(), check.rise, check.fall);
            self.counted_at = Some(started);
        }
        if let Err(failure) = result {
            self.last_failure = failure;
        }
        self.retry = (self.retry * 2).clamp(FIRST_RETRY, LAST_RETRY);
    }

    /// A new backend is healthy after one success. It needs as many failures as any other to become unhealthy.
    fn count(&mut self, success: bool, rise: u32, fall: u32) {
        self.contradictions = if self.healthy == Some(success) { 0 } else { self.contradictions + 1 };
        let needed = match (success, self.healthy) {
            (true, None) => 1,
            (true, Some(_)) => rise,
            (false, _) => fall,
        };
        if self.contradictions >= needed {
            self.healthy = Some(success);
            self.contradictions = 0;
        }
    }

    /// Returns `None` until the first verdict. An unhealthy backend has its latest failure.
    pub fn health(&self) -> Option<Result<(), &Failure>> {
        self.healthy.map(|healthy| if healthy { Ok(()) } else { Err(&self.last_failure) })
    }

    /// Like [`CheckState::health`], as the input of a node.
    pub fn result(&self, id: &CheckId, last_pong: Pong) -> Option<Health> {
        let health = self.health()?;
        let Failure { cause, message } = health.err().cloned().unwrap_or_default();
        Some(Health {
            policy: id.policy.clone(),
            address: id.backend,
            healthy: health.is_ok(),
            detail: message,
            cause,
            proxies: last_pong.proxies,
            strays: last_pong.strays,
        })
    }

    /// Returns the time from the start of the last attempt to the start of the next.
    pub fn pause(&self, interval: Duration) -> Duration {
        if self.health().is_some() { interval } else { self.retry.min(interval) }
    }
}

#[cfg(test)]
mod tests {
    use sluice_plan::Probe;

    use super::*;
    use crate::checks::Route;

    const INTERVAL: Duration = Duration::from_secs(2);
    const CHECK: Check = Check {
        probe: Probe::Tcp,
        route: Route::Pass,
        interval: INTERVAL,
        timeout: INTERVAL,
        rise: 2,
        fall: 3,
        pace: None,
    };

    fn refused() -> Failure {
        "refused".to_owned().into()
    }

    #[test]
    fn quick_retries_do_not_reach_fall_early() {
        let (mut state, start) = (CheckState::default(), Instant::now());
        let mut elapsed = Duration::ZERO;
        loop {
            state.record(&CHECK, start + elapsed, Err(refused()));
            if state.health().is_some() {
                break;
            }
            assert!(state.pause(INTERVAL) <= LAST_RETRY);
            elapsed += state.pause(INTERVAL);
        }
        assert!((2 * INTERVAL..2 * (INTERVAL + LAST_RETRY)).contains(&elapsed), "{elapsed:?}");
        assert_eq!((state.health(), state.pause(INTERVAL)), (Some(Err(&refused())), INTERVAL));
    }

    #[test]
    fn the_pace_applies_only_once_the_health_is_known() {
        let (mut state, check) = (CheckState::default(), Check { pace: Some(LAST_RETRY), ..CHECK });
        for (result, expected) in
            [(Err(refused()), INTERVAL), (Ok(()), LAST_RETRY), (Err(refused()), LAST_RETRY)]
        {
            state.record(&check, Instant::now(), result);
            assert_eq!((state.paced(&check).interval, state.paced(&check).timeout), (expected, expected));
        }
    }

    #[test]
    fn a_successful_retry_counts_at_once() {
        let (mut state, start) = (CheckState::default(), Instant::now());
        state.record(&CHECK, start, Err(refused()));
        assert_eq!((state.health(), state.pause(INTERVAL)), (None, FIRST_RETRY));
        state.record(&CHECK, start + FIRST_RETRY, Ok(()));
        assert_eq!((state.health(), state.pause(INTERVAL)), (Some(Ok(())), INTERVAL));
    }

    /// Returns the state after each result.
    fn states(rise: u32, fall: u32, results: &str) -> String {
        let mut state = CheckState::default();
        let record = |result| {
            state.count(result == '+', rise, fall);
            state.healthy.map_or('?', |healthy| if healthy { '+' } else { '-' })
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
