//! Runs one task for each peer, and passes it its part of the desired state.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use tokio::sync::watch;
use tokio::task::{Id, JoinSet};
use tracing::{Instrument, error, info_span};

use crate::{Peer, PeerConfig, SessionStatus, Wanted, bfd, peer};

/// Keeps a task that panics at every start from using a whole core.
const DELAY_AFTER_PANIC: Duration = Duration::from_millis(100);

/// The part of [`Wanted`] that concerns one peer.
#[derive(Clone, PartialEq, Eq)]
pub struct Assignment {
    pub peer: Peer,
    pub other_family: BTreeMap<IpAddr, IpAddr>,
    pub is_complete: bool,
}

impl Assignment {
    fn of(wanted: &Wanted, name: &str) -> Option<Self> {
        let peer = wanted.peers.get(name)?.clone();
        Some(Self { peer, other_family: wanted.other_family.clone(), is_complete: wanted.is_complete })
    }
}

/// A peer's successive assignments. `None` means that the peer was removed, and is final.
pub struct Assignments(watch::Receiver<Option<Assignment>>);

impl Assignments {
    pub fn current(&mut self) -> Option<Assignment> {
        self.0.borrow_and_update().clone()
    }

    /// Returns the latest configuration without marking it as seen.
    pub fn peek_config(&self) -> Option<PeerConfig> {
        self.0.borrow().as_ref().map(|assignment| assignment.peer.config.clone())
    }

    /// Never returns once the speaker stops, because stopping must not withdraw routes.
    pub async fn next(&mut self) -> Option<Assignment> {
        match self.0.changed().await {
            Ok(()) => self.current(),
            Err(_) => std::future::pending().await,
        }
    }
}

/// Writes one peer's status.
pub struct Reporter {
    name: String,
    status: watch::Sender<BTreeMap<String, SessionStatus>>,
}

impl Reporter {
    /// Notifies the receivers and returns true only if the status changed.
    pub fn update(&self, change: impl FnOnce(&mut SessionStatus)) -> bool {
        self.status.send_if_modified(|all| {
            let before = all.get(&self.name).cloned();
            let status = all.entry(self.name.clone()).or_default();
            change(status);
            before.as_ref() != Some(status)
        })
    }
}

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
            peers.entry(name.clone()).or_insert_with(|| {
                let (assignment, receiver) = watch::channel(Assignment::of(&current, name));
                let reporter = Reporter { name: name.clone(), status: status.clone() };
                let task = peer::run(Assignments(receiver), reporter, listeners.clone());
                PeerTask { id: tasks.spawn(task.instrument(info_span!("bgp", peer = name))).id(), assignment }
            });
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
        status.send_modify(|all| all.retain(|name, _| peers.contains_key(name)));
    }
    tasks.shutdown().await;
}

pub fn set_if_changed<T: PartialEq>(sender: &watch::Sender<T>, value: T) {
    sender.send_if_modified(|current| std::mem::replace(current, value) != *current);
}
