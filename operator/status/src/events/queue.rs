//! A bounded, rate-limited queue of events that are waiting to be emitted.

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

use sluice_index::ObjectKey;

use crate::events::Event;

/// The limit of events for each object within [`WINDOW`]. Further ones are dropped, because the status shows the current state.
const MAX_PER_OBJECT: usize = 10;
const WINDOW: Duration = Duration::from_secs(600);
const MAX_PER_SECOND: usize = 10;
/// The queue's capacity. When it is full, the oldest event is dropped.
const MAX_WAITING: usize = 500;

#[derive(Debug, Default)]
pub struct EventQueue {
    waiting: VecDeque<Event>,
    /// The times at which each object's recent events were queued.
    objects: BTreeMap<ObjectKey, VecDeque<Instant>>,
    /// The times at which events were emitted within the last second.
    sent: VecDeque<Instant>,
    dropped: u64,
}

impl EventQueue {
    pub fn add(&mut self, event: Event, now: Instant) {
        let is_same_series = |other: &&mut Event| {
            other.object == event.object && other.reason == event.reason && other.action == event.action
        };
        if let Some(waiting) = self.waiting.iter_mut().find(is_same_series) {
            *waiting = event;
            return;
        }
        let times = self.objects.entry(event.object.clone()).or_default();
        drop_older_than(times, now, WINDOW);
        if times.len() >= MAX_PER_OBJECT {
            self.dropped += 1;
            return;
        }
        times.push_back(now);
        self.waiting.push_back(event);
        if self.waiting.len() > MAX_WAITING {
            self.waiting.pop_front();
            self.dropped += 1;
        }
    }

    /// Returns the next event, if the rate limit allows one.
    pub fn next(&mut self, now: Instant) -> Option<Event> {
        drop_older_than(&mut self.sent, now, Duration::from_secs(1));
        if self.sent.len() >= MAX_PER_SECOND {
            return None;
        }
        let next = self.waiting.pop_front()?;
        self.sent.push_back(now);
        self.objects.retain(|_, times| times.back().is_some_and(|at| now.duration_since(*at) < WINDOW));
        Some(next)
    }

    /// Returns and resets the number of dropped events.
    pub fn take_dropped(&mut self) -> u64 {
        std::mem::take(&mut self.dropped)
    }
}

fn drop_older_than(times: &mut VecDeque<Instant>, now: Instant, age: Duration) {
    while times.front().is_some_and(|at| now.duration_since(*at) >= age) {
        times.pop_front();
    }
}

#[cfg(test)]
mod tests {
    use sluice_crds::Kind;

    use super::*;

    fn notice(object: usize, action: &str) -> Event {
        Event {
            object: ObjectKey::new(Kind::XdpNode, "", &format!("node-{object}")),
            uid: String::new(),
            warning: true,
            reason: "Unreachable".into(),
            action: action.into(),
            note: String::new(),
        }
    }

    #[test]
    fn events_of_one_object_are_limited() {
        let (mut queue, begun) = (EventQueue::default(), Instant::now());
        let mut told = 0;
        for second in 0..600 {
            let now = begun + Duration::from_secs(second);
            queue.add(notice(0, &second.to_string()), now);
            told += std::iter::from_fn(|| queue.next(now)).count();
        }
        assert_eq!((told, queue.take_dropped()), (MAX_PER_OBJECT, 600 - MAX_PER_OBJECT as u64));
        let later = begun + Duration::from_secs(2_000);
        queue.add(notice(0, "later"), later);
        assert!(queue.next(later).is_some());
    }

    #[test]
    fn burst_of_events_is_emitted_at_the_rate_limit() {
        let (mut queue, begun) = (EventQueue::default(), Instant::now());
        (0..5_000).for_each(|node| queue.add(notice(node, "Ready"), begun));
        assert_eq!(queue.take_dropped(), 5_000 - MAX_WAITING as u64);
        let per_second = |second: u64, queue: &mut EventQueue| {
            let at = |step: u64| begun + Duration::from_millis(1000 * second + 200 * step);
            (0..5).map(|step| std::iter::from_fn(|| queue.next(at(step))).count()).sum::<usize>()
        };
        assert!((0..50).all(|second| per_second(second, &mut queue) == MAX_PER_SECOND));
        assert_eq!(per_second(50, &mut queue), 0);
    }

    #[test]
    fn queued_event_is_replaced_by_its_newest_note() {
        let (mut queue, now) = (EventQueue::default(), Instant::now());
        queue.add(notice(0, "Ready"), now);
        queue.add(Event { note: "newer".into(), ..notice(0, "Ready") }, now);
        assert_eq!(queue.next(now).map(|notice| notice.note), Some("newer".to_owned()));
        assert_eq!(queue.next(now), None);
    }
}
