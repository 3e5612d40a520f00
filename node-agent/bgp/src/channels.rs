//! The channels between the speaker and the task of one peer.

use std::collections::BTreeMap;
use std::net::IpAddr;

use tokio::sync::watch;

use crate::{Peer, PeerConfig, SessionStatus, Wanted};

/// The part of [`Wanted`] that concerns one peer.
#[derive(Clone, PartialEq, Eq)]
pub struct Assignment {
    pub peer: Peer,
    pub other_family: BTreeMap<IpAddr, IpAddr>,
    pub is_complete: bool,
}

impl Assignment {
    pub fn of(wanted: &Wanted, name: &str) -> Option<Self> {
        let peer = wanted.peers.get(name)?.clone();
        Some(Self { peer, other_family: wanted.other_family.clone(), is_complete: wanted.is_complete })
    }
}

/// A peer's successive assignments. `None` means that the peer was removed, and is final.
pub struct Assignments(pub watch::Receiver<Option<Assignment>>);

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
    pub name: String,
    pub status: watch::Sender<BTreeMap<String, SessionStatus>>,
}

impl Reporter {
    /// Notifies the receivers and returns true only if the status changed.
    pub fn update(&self, change: impl FnOnce(&mut SessionStatus)) -> bool {
        self.status.send_if_modified(|statuses| {
            let before = statuses.get(&self.name).cloned();
            let status = statuses.entry(self.name.clone()).or_default();
            change(status);
            before.as_ref() != Some(status)
        })
    }

    pub async fn wait_for(&self, condition: impl Fn(&SessionStatus) -> bool) {
        _ = self
            .status
            .subscribe()
            .wait_for(|statuses| statuses.get(&self.name).is_some_and(&condition))
            .await;
    }
}

pub fn set_if_changed<T: PartialEq>(sender: &watch::Sender<T>, value: T) {
    sender.send_if_modified(|current| {
        let has_changed = *current != value;
        *current = value;
        has_changed
    });
}
