//! Tells the leader about refused enrollments.
//!
//! The callers are unauthenticated. They can therefore cause only a few events, and only for the nodes that have a plan.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use sluice_raft::State;
use tokio::sync::mpsc;
use tokio::time::Instant;

use crate::event::NO_SESSION;
use crate::{AgentEvent, AgentEventKind};

/// The minimum interval between two events for one node. They repeat, because a new leader does not know the earlier ones.
const REPEAT_INTERVAL: Duration = Duration::from_secs(5);

pub struct Refusals {
    events: mpsc::Sender<AgentEvent>,
    /// The time of each node's last event.
    reported_at: Mutex<BTreeMap<String, Instant>>,
}

impl Refusals {
    pub fn new(events: mpsc::Sender<AgentEvent>) -> Refusals {
        Refusals { events, reported_at: Mutex::default() }
    }

    /// Never waits. If the queue of events is full, the agent's next attempt is reported instead.
    pub fn report(&self, node: &str, state: &State) {
        if !state.node_class.contains_key(node) {
            return;
        }
        // No code that can panic runs under the lock.
        let mut reported_at = self.reported_at.lock().unwrap_or_else(PoisonError::into_inner);
        if reported_at.get(node).is_some_and(|at| at.elapsed() < REPEAT_INTERVAL) {
            return;
        }
        reported_at.retain(|_, at| at.elapsed() < REPEAT_INTERVAL);
        let event = AgentEvent { node: node.to_owned(), session: NO_SESSION, kind: AgentEventKind::Refused };
        if self.events.try_send(event).is_ok() {
            reported_at.insert(node.to_owned(), Instant::now());
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_a_known_node_is_reported_and_only_once_in_an_interval() {
        let nodes = ["a", "b"].map(|node| (node.to_owned(), "edge".into()));
        let state = State { node_class: Arc::new(nodes.into()), ..State::default() };
        let (sender, mut events) = mpsc::channel(8);
        let refusals = Refusals::new(sender);
        for _ in 0..2 {
            for claimed in ["a", "stranger", "", "a", "b", "a"] {
                refusals.report(claimed, &state);
            }
            let reported = std::iter::from_fn(|| events.try_recv().ok()).map(|event| event.node);
            assert_eq!(Vec::from_iter(reported), ["a", "b"]);
            assert_eq!(refusals.reported_at.lock().expect("no panic").len(), 2);
            tokio::time::advance(REPEAT_INTERVAL).await;
        }
    }
}
