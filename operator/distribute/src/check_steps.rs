//! Carries the steps of a traffic check to agents, and their observations back. A lost message shows as the caller's timeout.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use sluice_proto::v1::{CheckObservation, CheckStep};
use tokio::sync::{broadcast, mpsc};

/// The messages that can wait for a relay or a caller.
const QUEUE_CAPACITY: usize = 256;
/// The steps that can wait for each agent.
const MAILBOX_CAPACITY: usize = 8;

type Mailboxes = HashMap<String, mpsc::Sender<Box<CheckStep>>>;
/// An observation with its node.
type Observed = Arc<(String, CheckObservation)>;

#[derive(Clone, Debug)]
pub struct CheckSteps {
    /// The agents of this replica.
    mailboxes: Arc<Mutex<Mailboxes>>,
    for_relays: broadcast::Sender<CheckStep>,
    observed: broadcast::Sender<Observed>,
}

impl Default for CheckSteps {
    fn default() -> CheckSteps {
        CheckSteps {
            mailboxes: Arc::default(),
            for_relays: broadcast::Sender::new(QUEUE_CAPACITY),
            observed: broadcast::Sender::new(QUEUE_CAPACITY),
        }
    }
}

impl CheckSteps {
    /// Sends a step under a new id, and waits for its node's observation.
    pub async fn run(&self, step: CheckStep) -> CheckObservation {
        let step = CheckStep { id: rand::random(), ..step };
        let mut observations = self.observations();
        // An agent that has moved to another replica may still have a stream here.
        let _ = self.for_relays.send(step.clone());
        self.deliver(step.clone());
        loop {
            if let Ok((node, observation)) = observations.recv().await.as_deref()
                && *node == step.node
                && observation.id == step.id
            {
                return observation.clone();
            }
        }
    }

    /// Passes a step on if its agent is connected to this replica.
    pub(crate) fn deliver(&self, step: CheckStep) {
        if let Some(mailbox) = self.mailboxes().get(&step.node) {
            let _ = mailbox.try_send(Box::new(step));
        }
    }

    pub(crate) fn publish(&self, node: &str, observation: CheckObservation) {
        let _ = self.observed.send(Arc::new((node.to_owned(), observation)));
    }

    pub(crate) fn for_relay(&self) -> broadcast::Receiver<CheckStep> {
        self.for_relays.subscribe()
    }

    pub(crate) fn observations(&self) -> broadcast::Receiver<Observed> {
        self.observed.subscribe()
    }

    /// Replaces the node's mailbox.
    pub(crate) fn mailbox<'a>(&'a self, node: &'a str) -> Mailbox<'a> {
        let (sender, steps) = mpsc::channel(MAILBOX_CAPACITY);
        self.mailboxes().insert(node.to_owned(), sender);
        Mailbox { check_steps: self, node, steps }
    }

    fn mailboxes(&self) -> MutexGuard<'_, Mailboxes> {
        self.mailboxes.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The steps for an agent's stream.
pub(crate) struct Mailbox<'a> {
    check_steps: &'a CheckSteps,
    node: &'a str,
    pub steps: mpsc::Receiver<Box<CheckStep>>,
}

impl Drop for Mailbox<'_> {
    fn drop(&mut self) {
        let mut mailboxes = self.check_steps.mailboxes();
        // A newer stream has closed this mailbox, and owns the entry.
        if !self.steps.is_closed() {
            mailboxes.remove(self.node);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_the_newest_stream_of_the_asked_node_answers() {
        let all = CheckSteps::default();
        let (old, mut new) = (all.mailbox("a"), all.mailbox("a"));
        drop(old);
        let agents = async {
            let id = new.steps.recv().await.unwrap().id;
            for (node, id, dropped) in [("b", id, 1), ("a", !id, 2), ("a", id, 3)] {
                all.publish(node, CheckObservation { id, dropped, ..CheckObservation::default() });
            }
        };
        let (observation, ()) =
            tokio::join!(all.run(CheckStep { node: "a".into(), ..CheckStep::default() }), agents);
        assert_eq!(observation.dropped, 3);
        drop(new);
        assert!(all.mailboxes().is_empty());
    }
}
