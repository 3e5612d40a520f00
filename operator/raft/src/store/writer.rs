//! The single ordered writer. A later change never becomes durable before an earlier one, because reordering a vote and an append
//! can lose committed entries.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::thread::{self, JoinHandle};
use std::time::Duration;

use openraft::storage::IOFlushed;
use redb::Database;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::sync::oneshot;

use super::codec::Error;
use super::contents::{Machine, StoredSnapshot};
use super::tables;
use crate::State;
use crate::config::{LogId, TypeConfig, Vote};

/// The delay before an apply is written. Under load the next append arrives within this time, so both share one fsync, which
/// takes far longer.
const APPLY_DELAY: Duration = Duration::from_micros(200);
/// The maximum number of operations in one commit.
const MAX_GROUP_OPS: usize = 256;

pub enum Op {
    Vote(Vote),
    Append(Vec<(u64, Vec<u8>)>),
    /// Removes this index and all later ones.
    Truncate(u64),
    /// Removes this position and all earlier ones.
    Purge(LogId),
    Apply {
        before: Arc<State>,
        after: Machine,
        /// The keys of the blobs that may have changed.
        blobs: BTreeSet<String>,
    },
    Snapshot(StoredSnapshot),
    Install {
        machine: Machine,
        snapshot: StoredSnapshot,
    },
    Stop,
}

pub enum Done {
    Flushed(IOFlushed<TypeConfig>),
    Written(oneshot::Sender<io::Result<()>>),
}

#[derive(Clone)]
pub struct Writer(UnboundedSender<(Op, Done)>);

impl Writer {
    /// Returns once `op` is on disk.
    pub async fn write(&self, op: Op) -> io::Result<()> {
        let (done, written) = oneshot::channel();
        self.send(op, Done::Written(done));
        written.await.unwrap_or_else(|_| Err(stopped()))
    }

    /// Queues `op`, and notifies `done` once it is on disk.
    pub fn send(&self, op: Op, done: Done) {
        if let Err(refused) = self.0.send((op, done)) {
            let (_, done) = refused.0;
            done.notify(Err(&stopped()));
        }
    }
}

/// Stops the writer and releases the file.
pub struct Stop {
    writer: Writer,
    /// `None` for a simulated writer, which is a task.
    thread: Option<JoinHandle<()>>,
}

impl Stop {
    pub fn stop(self) {
        let (done, _) = oneshot::channel();
        self.writer.send(Op::Stop, Done::Written(done));
        if self.thread.is_some_and(|thread| thread.join().is_err()) {
            tracing::error!("the store's writer panicked");
        }
    }
}

pub fn start(db: Database) -> (Writer, Stop) {
    let (queue, mut jobs) = unbounded_channel::<(Op, Done)>();
    let thread = thread::Builder::new().name("raft-writer".into());
    let run = move || {
        let mut store = Some(db);
        while let Some(first) = jobs.blocking_recv() {
            if matches!(first, (Op::Apply { .. }, _)) {
                thread::sleep(APPLY_DELAY);
            }
            let keeps_running = write_group(&mut store, &mut jobs, first);
            if !keeps_running {
                return;
            }
        }
    };
    let thread = thread.spawn(run).expect("a thread can be started at start-up");
    let writer = Writer(queue);
    (writer.clone(), Stop { writer, thread: Some(thread) })
}

/// Starts the writer as a task that sleeps for the disk's delay before each commit.
#[cfg(feature = "simulation")]
pub fn start_simulated(db: Database, disk: super::disk::Disk) -> (Writer, Stop) {
    let (queue, mut jobs) = unbounded_channel();
    let run = async move {
        let mut store = Some(db);
        while let Some(first) = jobs.recv().await {
            tokio::time::sleep(disk.delay()).await;
            let keeps_running = write_group(&mut store, &mut jobs, first);
            if !keeps_running {
                return;
            }
        }
    };
    tokio::spawn(run);
    let writer = Writer(queue);
    (writer.clone(), Stop { writer, thread: None })
}

/// Group commit: all queued operations share one fsync. Returns false when the writer must stop.
fn write_group(
    store: &mut Option<Database>,
    jobs: &mut UnboundedReceiver<(Op, Done)>,
    first: (Op, Done),
) -> bool {
    let mut group = vec![first];
    group.extend(std::iter::from_fn(|| jobs.try_recv().ok()).take(MAX_GROUP_OPS - 1));
    let stop_position = group.iter().position(|(op, _)| matches!(op, Op::Stop));
    let after_stop = match stop_position {
        Some(position) => group.split_off(position),
        None => Vec::new(),
    };
    // After a failure, the file may lack data that later changes depend on, so nothing more is written.
    let result = match store {
        Some(db) => commit(db, &group).map_err(io::Error::other),
        None => Err(stopped()),
    };
    if result.is_err() {
        *store = None;
    }
    for (_, done) in group {
        done.notify(result.as_ref().copied());
    }

    if stop_position.is_none() {
        return true;
    }
    *store = None;
    for (_, done) in after_stop {
        done.notify(Err(&stopped()));
    }
    false
}

fn commit(db: &Database, group: &[(Op, Done)]) -> Result<(), Error> {
    if group.is_empty() {
        return Ok(());
    }
    let txn = db.begin_write()?;
    for (op, _) in group {
        match op {
            Op::Vote(vote) => tables::put_vote(&txn, vote)?,
            Op::Append(entries) => tables::append(&txn, entries)?,
            Op::Truncate(first_removed) => tables::truncate(&txn, *first_removed)?,
            Op::Purge(upto) => tables::purge(&txn, *upto)?,
            Op::Apply { before, after, blobs } => tables::put_machine(&txn, before, after, blobs)?,
            Op::Snapshot(snapshot) => tables::put_snapshot(&txn, snapshot)?,
            Op::Install { machine, snapshot } => {
                tables::replace_machine(&txn, machine)?;
                tables::put_snapshot(&txn, snapshot)?;
            }
            Op::Stop => {}
        }
    }
    txn.commit()?;
    Ok(())
}

impl Done {
    fn notify(self, result: Result<(), &io::Error>) {
        let result = result.map_err(|error| io::Error::new(error.kind(), error.to_string()));
        match self {
            Done::Flushed(callback) => callback.io_completed(result),
            // The caller may have stopped waiting, which does not affect the write.
            Done::Written(waiter) => {
                let _ = waiter.send(result);
            }
        }
    }
}

fn stopped() -> io::Error {
    io::Error::other("the store is closed")
}

#[cfg(test)]
#[cfg(feature = "simulation")]
mod power_loss_tests;
