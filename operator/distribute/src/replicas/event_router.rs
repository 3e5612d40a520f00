//! Routes the events of this replica's agents to the leader.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use sluice_proto::v1::Hello;
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;

use crate::{AgentEvent, AgentEventKind};

/// The local leader loop or the relay to a remote leader. `None` while there is no leader.
type Subscriber = Option<mpsc::Sender<AgentEvent>>;

/// Forwards agent events to the current subscriber.
#[derive(Clone)]
pub struct AgentEventRouter {
    subscriber: watch::Sender<Subscriber>,
    /// The time at which the last subscription ended.
    unsubscribed_at: Arc<Mutex<Option<Instant>>>,
}

impl AgentEventRouter {
    /// Starts forwarding `events`. Incrementing `again` makes every stream ask its agent to resend its state.
    pub fn open(events: mpsc::Receiver<AgentEvent>, again: watch::Sender<u64>) -> AgentEventRouter {
        let (subscriber, current_subscriber) = watch::channel(None);
        let forwarder =
            EventForwarder { events, subscriber: current_subscriber, again, streams: BTreeMap::new() };
        tokio::spawn(forwarder.run());
        AgentEventRouter { subscriber, unsubscribed_at: Arc::default() }
    }

    /// Returns the time since the last subscription ended, which approximates the time without a leader. Returns `None` if none
    /// has ended yet.
    pub fn leaderless_for(&self) -> Option<Duration> {
        self.unsubscribed_at().map(|at| at.elapsed())
    }

    fn unsubscribed_at(&self) -> MutexGuard<'_, Option<Instant>> {
        // No code that can panic runs under the lock.
        self.unsubscribed_at.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Replaces the subscriber. It receives a `Connected` event for every open stream, then the agents' resent state and all new
    /// events.
    pub fn listen(&self, subscriber: mpsc::Sender<AgentEvent>) -> Subscription<'_> {
        self.subscriber.send_replace(Some(subscriber));
        Subscription(self)
    }
}

/// Unsubscribes when dropped.
pub struct Subscription<'a>(&'a AgentEventRouter);

impl Drop for Subscription<'_> {
    fn drop(&mut self) {
        *self.0.unsubscribed_at() = Some(Instant::now());
        self.0.subscriber.send_replace(None);
    }
}

struct EventForwarder {
    events: mpsc::Receiver<AgentEvent>,
    subscriber: watch::Receiver<Subscriber>,
    again: watch::Sender<u64>,
    /// The session number and `Hello` of each node's newest stream.
    streams: BTreeMap<String, (u64, Box<Hello>)>,
}

impl EventForwarder {
    async fn run(mut self) {
        loop {
            tokio::select! {
                biased;
                changed = self.subscriber.changed() => match changed {
                    Ok(()) => self.replay_streams().await,
                    Err(_) => return,
                },
                event = self.events.recv() => {
                    let Some(event) = event else { return };
                    self.track_stream(&event);
                    self.forward(event).await;
                }
            }
        }
    }

    fn track_stream(&mut self, event: &AgentEvent) {
        match &event.kind {
            AgentEventKind::Connected(hello) => {
                // A delayed `Connected` event can arrive after that of a newer stream.
                if self.streams.get(&event.node).is_none_or(|(newest, _)| *newest < event.session) {
                    self.streams.insert(event.node.clone(), (event.session, hello.clone()));
                }
            }
            AgentEventKind::Disconnected => {
                // A restarted agent can reconnect before its old stream is seen to close.
                if self.streams.get(&event.node).is_some_and(|(session, _)| *session == event.session) {
                    self.streams.remove(&event.node);
                }
            }
            AgentEventKind::Ahead { .. }
            | AgentEventKind::Verdicts(_)
            | AgentEventKind::Report(_)
            | AgentEventKind::Refused => {}
        }
    }

    /// Replays the open streams to a new subscriber, and asks their agents to resend their state.
    async fn replay_streams(&mut self) {
        if self.subscriber.borrow_and_update().is_none() {
            return;
        }
        let streams: Vec<_> =
            self.streams.iter().map(|(node, stream)| (node.clone(), stream.clone())).collect();
        for (node, (session, hello)) in streams {
            self.forward(AgentEvent { node, session, kind: AgentEventKind::Connected(hello) }).await;
        }
        self.again.send_modify(|requests| *requests += 1);
    }

    /// Waits for the subscriber, so that a slow one causes backpressure instead of a growing queue. The event is discarded if the
    /// subscriber changes, because the next one gets a replay.
    async fn forward(&mut self, event: AgentEvent) {
        let Some(subscriber) = self.subscriber.borrow().clone() else { return };
        tokio::select! {
            biased;
            _ = subscriber.send(event) => {}
            // Restore the change flag, so that `run` sees it too.
            _ = self.subscriber.changed() => self.subscriber.mark_changed(),
        }
    }
}

#[cfg(test)]
mod tests {
    use sluice_proto::v1::Verdicts;

    use super::*;

    fn event(node: &str, session: u64, kind: AgentEventKind) -> AgentEvent {
        AgentEvent { node: node.to_owned(), session, kind }
    }

    fn connected(node: &str, session: u64) -> AgentEvent {
        event(node, session, AgentEventKind::Connected(Box::default()))
    }

    #[tokio::test]
    async fn new_subscriber_gets_open_streams_and_triggers_a_resync() {
        let (say, events) = mpsc::channel(8);
        let (again, mut asked) = watch::channel(0);
        let router = AgentEventRouter::open(events, again);
        say.send(connected("a", 1)).await.unwrap();
        say.send(connected("b", 2)).await.unwrap();
        say.send(connected("a", 3)).await.unwrap();
        // A delayed older stream, and delayed disconnects of older streams.
        say.send(connected("a", 2)).await.unwrap();
        say.send(event("a", 2, AgentEventKind::Disconnected)).await.unwrap();
        say.send(event("a", 1, AgentEventKind::Disconnected)).await.unwrap();
        say.send(event("b", 2, AgentEventKind::Disconnected)).await.unwrap();
        say.send(connected("c", 4)).await.unwrap();
        let (subscriber, mut heard) = mpsc::channel(1);
        // Wait until the router has consumed all events without a subscriber.
        while say.capacity() < 8 {
            tokio::task::yield_now().await;
        }
        assert_eq!(router.leaderless_for(), None);
        let listening = router.listen(subscriber);
        assert_eq!(heard.recv().await.unwrap(), connected("a", 3));
        assert_eq!(heard.recv().await.unwrap(), connected("c", 4));
        asked.changed().await.unwrap();
        let word = event("c", 4, AgentEventKind::Verdicts(Verdicts::default()));
        say.send(word.clone()).await.unwrap();
        assert_eq!(heard.recv().await.unwrap(), word);
        drop(listening);
        assert_eq!(heard.recv().await, None);
        assert!(router.leaderless_for().is_some());
    }

    #[tokio::test]
    async fn blocked_subscriber_does_not_delay_its_replacement() {
        let (say, events) = mpsc::channel(1);
        let router = AgentEventRouter::open(events, watch::Sender::default());
        let (deaf, _unread) = mpsc::channel(1);
        let first = router.listen(deaf);
        for session in 1..=3 {
            say.send(connected("a", session)).await.unwrap();
        }
        let (subscriber, mut heard) = mpsc::channel(8);
        std::mem::forget(first);
        let _listening = router.listen(subscriber);
        loop {
            if heard.recv().await.unwrap() == connected("a", 3) {
                return;
            }
        }
    }
}
