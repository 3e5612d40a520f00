//! openraft's state machine. `apply` writes the data, the log position and the membership in one transaction before it returns. A
//! restart therefore never goes back in time, and the commit index need not be stored separately.

use std::io;
use std::sync::{Arc, Mutex, PoisonError};

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::{Stream, TryStreamExt};
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::{OptionalSend, RaftSnapshotBuilder};
use tokio::sync::watch;

use super::contents::{Changes, Machine, StoredSnapshot};
use super::snapshot;
use super::writer::{Op, Writer};
use crate::State;
use crate::config::{LogId, Membership, Snapshot, SnapshotMeta, TypeConfig};

/// Receives each changed state once it is on disk. Readers and the proposer wait for the returned future.
pub type BeforePublish = Box<dyn Fn(Arc<State>) -> BoxFuture<'static, ()> + Send + Sync>;

pub struct StateMachine {
    pub before_publish: Option<BeforePublish>,
    writer: Writer,
    machine: Machine,
    snapshot: Arc<Mutex<Option<StoredSnapshot>>>,
    publish: watch::Sender<Arc<State>>,
}

impl StateMachine {
    pub fn new(
        writer: Writer,
        machine: Machine,
        snapshot: Option<StoredSnapshot>,
        publish: watch::Sender<Arc<State>>,
    ) -> Self {
        StateMachine {
            before_publish: None,
            writer,
            machine,
            snapshot: Arc::new(Mutex::new(snapshot)),
            publish,
        }
    }

    /// Publishes a state. Call it only after the state is on disk.
    fn publish_machine(&mut self, machine: Machine) {
        let state = machine.state.clone();
        self.machine = machine;
        self.publish.send_if_modified(|published| {
            let changed = !Arc::ptr_eq(published, &state);
            *published = state;
            changed
        });
    }
}

impl RaftStateMachine<TypeConfig> for StateMachine {
    type SnapshotData = Bytes;
    type SnapshotBuilder = SnapshotBuilder;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, Membership)> {
        Ok((self.machine.applied, self.machine.membership.clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<TypeConfig>>> + Unpin + OptionalSend,
    {
        let mut after = self.machine.clone();
        let mut changes = Changes::default();
        let mut responses = Vec::new();
        while let Some((entry, responder)) = entries.try_next().await? {
            let applied = after.apply(entry, &mut changes);
            if let Some(responder) = responder {
                responses.push((responder, applied));
            }
        }
        if !changes.any {
            // Keep the same `Arc`, so that readers are not woken.
            after.state = self.machine.state.clone();
        }
        let before = self.machine.state.clone();
        self.writer.write(Op::Apply { before, after: after.clone(), blobs: changes.blobs }).await?;
        if changes.any
            && let Some(before_publish) = &self.before_publish
        {
            before_publish(after.state.clone()).await;
        }
        self.publish_machine(after);
        // A proposal returns only when its result is on disk and visible to readers.
        for (responder, applied) in responses {
            responder.send(applied);
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotBuilder {
        SnapshotBuilder {
            writer: self.writer.clone(),
            machine: self.machine.clone(),
            snapshot: self.snapshot.clone(),
        }
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, bytes: Bytes) -> io::Result<()> {
        let snapshot = StoredSnapshot { meta: meta.clone(), bytes };
        let mut machine = snapshot.machine().map_err(io::Error::other)?;
        // The snapshot may skip any number of epochs.
        Arc::make_mut(&mut machine.state).step = self.machine.state.step.leap();
        let op = Op::Install { machine: machine.clone(), snapshot: snapshot.clone() };
        self.writer.write(op).await?;
        set(&self.snapshot, snapshot);
        self.publish_machine(machine);
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        let stored = self.snapshot.lock().unwrap_or_else(PoisonError::into_inner).clone();
        Ok(stored.map(|stored| Snapshot { meta: stored.meta, snapshot: stored.bytes }))
    }
}

/// Holds its own copy of the machine, so that `apply` can continue while a snapshot is built.
pub struct SnapshotBuilder {
    writer: Writer,
    machine: Machine,
    snapshot: Arc<Mutex<Option<StoredSnapshot>>>,
}

impl RaftSnapshotBuilder<TypeConfig> for SnapshotBuilder {
    type SnapshotData = Bytes;

    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        let Machine { applied, membership, state } = self.machine.clone();
        let meta = SnapshotMeta { last_log_id: applied, last_membership: membership };
        let stored = StoredSnapshot { meta: meta.clone(), bytes: snapshot::encode(&state).into() };
        self.writer.write(Op::Snapshot(stored.clone())).await?;
        set(&self.snapshot, stored.clone());
        Ok(Snapshot { meta, snapshot: stored.bytes })
    }
}

fn set(shared: &Mutex<Option<StoredSnapshot>>, snapshot: StoredSnapshot) {
    *shared.lock().unwrap_or_else(PoisonError::into_inner) = Some(snapshot);
}
