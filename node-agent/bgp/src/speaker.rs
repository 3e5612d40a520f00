//! Runs one task for each peer, and passes it its part of the desired state.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::sync::watch;
use tokio::task::{Id, JoinSet};
use tracing::{Instrument, error, info_span};

use crate::channels::{Assignment, Assignments, Reporter, set_if_changed};
use crate::{SessionStatus, Wanted, bfd, peer};

/// Keeps a task that panics at every start from using a whole core.
const DELAY_AFTER_PANIC: Duration = Duration::from_millis(100);

struct PeerTask {
    id: Id,
    assignment: watch::Sender<Option<Assignment>>,
}

/// Maintains a session with each wanted peer until `wanted` closes.
///
/// Closing `wanted` or dropping the future closes the connections without a NOTIFICATION, so graceful restart keeps the routes.
pub async fn run(
    mut wanted: watch::Receiver<Wanted>,
    status: watch::Sender<BTreeMap<String, SessionStatus>>,
) {
    let listeners = bfd::Listeners::default();
    let mut peers = BTreeMap::<String, PeerTask>::new();
    let mut tasks = JoinSet::new();
    loop {
        let current = wanted.borrow_and_update().clone();
        // A peer that returns while its old task is still closing gets a new task afterwards.
        for (name, task) in peers.iter().filter(|(_, task)| task.assignment.borrow().is_some()) {
            set_if_changed(&task.assignment, Assignment::of(&current, name));
        }
        for name in current.peers.keys() {
            if peers.contains_key(name) {
                continue;
            }
            let (assignment, receiver) = watch::channel(Assignment::of(&current, name));
            let reporter = Reporter { name: name.clone(), status: status.clone() };
            let task = peer::run(Assignments(receiver), reporter, listeners.clone());
            let id = tasks.spawn(task.instrument(info_span!("bgp", peer = name))).id();
            peers.insert(name.clone(), PeerTask { id, assignment });
        }

        let ended = tokio::select! {
            changed = wanted.changed() => if changed.is_ok() { continue } else { break },
            Some(ended) = tasks.join_next_with_id() => ended,
        };
        let id = match ended {
            Ok((id, ())) => id,
            Err(error) => {
                error!(%error, "the task of a BGP peer failed; restarting it");
                tokio::time::sleep(DELAY_AFTER_PANIC).await;
                error.id()
            }
        };
        peers.retain(|_, task| task.id != id);
        status.send_modify(|statuses| statuses.retain(|name, _| peers.contains_key(name)));
    }
    tasks.shutdown().await;
}
