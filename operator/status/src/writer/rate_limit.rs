//! Limits the rate of status writes to the API server, per object and in total.

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

use sluice_index::ObjectKey;

const SECOND: Duration = Duration::from_secs(1);

/// Allows one write per object and `per_second` writes in total in any second. Failed attempts count.
#[derive(Debug)]
pub struct WriteRateLimiter {
    per_second: usize,
    /// The time of each object's last write.
    objects: BTreeMap<ObjectKey, Instant>,
    /// The times of the writes in the last second.
    recent: VecDeque<Instant>,
}

impl WriteRateLimiter {
    pub fn new(per_second: usize) -> WriteRateLimiter {
        WriteRateLimiter { per_second, objects: BTreeMap::new(), recent: VecDeque::new() }
    }

    /// Returns whether the object may be written now, and records the write if so.
    pub fn take(&mut self, key: &ObjectKey, now: Instant) -> bool {
        let is_recent = |at: &Instant| now.duration_since(*at) < SECOND;
        while self.recent.front().is_some_and(|at| !is_recent(at)) {
            self.recent.pop_front();
        }
        if self.recent.len() >= self.per_second || self.objects.get(key).is_some_and(is_recent) {
            return false;
        }
        self.recent.push_back(now);
        // Entries older than a second have no effect, so prune them.
        if self.objects.len() > 2 * self.per_second {
            self.objects.retain(|_, at| is_recent(at));
        }
        self.objects.insert(key.clone(), now);
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(number: usize) -> ObjectKey {
        ObjectKey {
            kind: sluice_crds::Kind::XdpFilter,
            namespace: String::new(),
            name: format!("filter-{number}"),
        }
    }

    /// Tries to write every object each 10 ms. Returns the time and object of each allowed write.
    fn run(limiter: &mut WriteRateLimiter, objects: usize, seconds: u64) -> Vec<(u64, usize)> {
        let begun = Instant::now();
        let steps = (0..seconds * 100).flat_map(|step| (0..objects).map(move |object| (step * 10, object)));
        steps.filter(|(at, object)| limiter.take(&key(*object), begun + Duration::from_millis(*at))).collect()
    }

    #[test]
    fn object_is_written_at_most_once_per_second() {
        let written = run(&mut WriteRateLimiter::new(50), 1, 10);
        assert_eq!(
            written.iter().map(|(at, _)| *at).collect::<Vec<_>>(),
            (0..10).map(|s| s * 1000).collect::<Vec<_>>()
        );
    }

    #[test]
    fn total_rate_reaches_but_never_exceeds_the_budget() {
        let written = run(&mut WriteRateLimiter::new(50), 500, 20);
        for (at, _) in &written {
            let second = written.iter().filter(|(other, _)| (*at..at + 1000).contains(other)).count();
            assert!(second <= 50, "{second} from {at} ms on");
        }
        assert_eq!(written.len(), 50 * 20, "the budget is used up");
    }
}
