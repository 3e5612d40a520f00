//! Learns how long each local UDP port takes to answer, so that the requests to a slow service do not count as ignored.

use std::collections::HashMap;
use std::time::Duration;

use tokio::time::Instant;

/// The node's reaction to a packet is looked up after each of these times. The first is longer than most services take to answer, and
/// than most handshakes. It delays detection by as much.
pub const CHECKS: [Duration; 5] = [
    Duration::from_millis(250),
    Duration::from_millis(500),
    Duration::from_secs(1),
    Duration::from_secs(2),
    Duration::from_secs(4),
];
/// This many answers move a port's estimate by one check.
const ANSWERS_PER_STEP: usize = 4;
/// A port's median is forgotten after this long without an answer.
const MEDIAN_LIFETIME: Duration = Duration::from_secs(600);
/// A port's slowest answer counts as recent for this long.
const SLOWEST_LIFETIME: Duration = Duration::from_secs(5);

/// The answer times of the ports that are slower than the first check. Other ports have no entry.
#[derive(Default)]
pub struct AnswerTimes {
    /// A running median.
    medians: HashMap<u16, Estimate>,
    slowest: HashMap<u16, SlowestAnswer>,
}

struct Estimate {
    /// A position in [`CHECKS`], multiplied by [`ANSWERS_PER_STEP`]. Each answer moves it by at most 1.
    level: usize,
    updated_at: Instant,
}

struct SlowestAnswer {
    /// A position in [`CHECKS`].
    check: usize,
    seen_at: Instant,
}

impl AnswerTimes {
    /// Returns the position in [`CHECKS`] by which the port has sent half of its answers.
    pub fn usual_check(&self, port: u16, now: Instant) -> usize {
        self.level(port, now) / ANSWERS_PER_STEP
    }

    /// Returns the position by which the port has sent all of its recent answers.
    pub fn slowest_check(&self, port: u16, now: Instant) -> usize {
        match self.slowest.get(&port) {
            Some(answer) if now - answer.seen_at < SLOWEST_LIFETIME => answer.check,
            _ => 0,
        }
    }

    /// Notes an answer that was first seen at this position in [`CHECKS`].
    pub fn add(&mut self, port: u16, check: usize, now: Instant) {
        let is_slow = check > 0;
        if is_slow && check >= self.slowest_check(port, now) {
            self.slowest.insert(port, SlowestAnswer { check, seen_at: now });
        }
        // The middle of the check's range keeps single outliers from changing the result.
        let goal = if is_slow { check * ANSWERS_PER_STEP + ANSWERS_PER_STEP / 2 } else { 0 };
        let level = self.level(port, now);
        let new_level = goal.clamp(level.saturating_sub(1), level + 1);
        if new_level == 0 {
            self.medians.remove(&port);
        } else {
            self.medians.insert(port, Estimate { level: new_level, updated_at: now });
        }
    }

    fn level(&self, port: u16, now: Instant) -> usize {
        match self.medians.get(&port) {
            Some(estimate) if now - estimate.updated_at < MEDIAN_LIFETIME => estimate.level,
            _ => 0,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn most_answers_of_a_port_must_be_slow() {
        let (mut times, now) = (AnswerTimes::default(), Instant::now());
        for number in 0..100 {
            times.add(53, if number % 4 == 3 { 4 } else { 0 }, now);
            times.add(5683, if number % 4 == 3 { 0 } else { 2 }, now);
        }
        assert_eq!([53, 5683, 9].map(|port| times.usual_check(port, now)), [0, 2, 0]);
        assert_eq!(times.usual_check(5683, now + MEDIAN_LIFETIME), 0);
        assert_eq!([now, now + SLOWEST_LIFETIME].map(|at| times.slowest_check(53, at)), [4, 0]);
    }
}
