//! openraft's log storage. Snapshots keep the log short, so a copy is held in memory. Entries are readable as soon as `append`
//! returns, and readers never wait for the disk.

use std::fmt::Debug;
use std::io;
use std::ops::RangeBounds;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use openraft::storage::{IOFlushed, RaftLogStorage};
use openraft::{EntryPayload, LogState, OptionalSend, RaftLogReader};

use super::codec::encode;
use super::contents::{Log, StoredSnapshot};
use super::writer::{Done, Op, Writer};
use crate::config::{Entry, LogId, SnapshotMeta, TypeConfig, Vote};

/// The size limit of one replication batch, in bytes.
const MAX_BATCH_BYTES: usize = 4 << 20;

#[derive(Clone)]
pub struct LogStore {
    writer: Writer,
    log: Arc<Mutex<Log>>,
}

impl LogStore {
    pub fn new(writer: Writer, log: Log) -> Self {
        LogStore { writer, log: Arc::new(Mutex::new(log)) }
    }

    pub fn bytes(&self) -> usize {
        self.lock().bytes
    }

    /// Persists a received snapshot before it is installed. openraft purges the log first, so a crash between the two steps would
    /// otherwise lose both the entries and their result.
    ///
    /// # Errors
    ///
    /// The snapshot is from a later release, or the write fails.
    pub async fn receive(&self, meta: SnapshotMeta, bytes: Bytes) -> io::Result<()> {
        let snapshot = StoredSnapshot { meta, bytes };
        snapshot.machine().map_err(io::Error::other)?;
        self.writer.write(Op::Snapshot(snapshot)).await
    }

    fn lock(&self) -> MutexGuard<'_, Log> {
        // No code that can panic runs under the lock.
        self.log.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl RaftLogReader<TypeConfig> for LogStore {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> io::Result<Vec<Entry>> {
        let bounds = (range.start_bound().cloned(), range.end_bound().cloned());
        if is_empty(&bounds) {
            return Ok(Vec::new());
        }
        Ok(self.lock().entries.range(bounds).map(|(_, entry)| entry.clone()).collect())
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        Ok(self.lock().vote)
    }

    /// Returns the entries for an append call: the first entry, and as many more as fit into [`MAX_BATCH_BYTES`].
    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        let log = self.lock();
        let mut batch = Vec::new();
        let mut bytes = 0;
        for (index, entry) in log.entries.range(start..end) {
            if let EntryPayload::Normal(command) = &entry.payload {
                bytes += command.size();
            }
            if *index != start && bytes > MAX_BATCH_BYTES {
                break;
            }
            batch.push(entry.clone());
        }
        Ok(batch)
    }
}

impl RaftLogStorage<TypeConfig> for LogStore {
    type LogReader = LogStore;

    async fn get_log_state(&mut self) -> io::Result<LogState<TypeConfig>> {
        let log = self.lock();
        let last = log.entries.last_key_value().map(|(_, entry)| entry.log_id);
        Ok(LogState { last_purged_log_id: log.purged, last_log_id: last.or(log.purged) })
    }

    async fn get_log_reader(&mut self) -> LogStore {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        self.writer.write(Op::Vote(*vote)).await?;
        self.lock().vote = Some(*vote);
        Ok(())
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let entries: Vec<Entry> = entries.into_iter().collect();
        let encoded: Vec<_> = entries.iter().map(|entry| (entry.log_id.index, encode(entry))).collect();
        {
            let mut log = self.lock();
            log.bytes += encoded.iter().map(|(_, bytes)| bytes.len()).sum::<usize>();
            log.entries.extend(entries.into_iter().map(|entry| (entry.log_id.index, entry)));
        }
        self.writer.send(Op::Append(encoded), Done::Flushed(callback));
        Ok(())
    }

    async fn truncate_after(&mut self, last_kept: Option<LogId>) -> io::Result<()> {
        let first_removed = last_kept.map_or(0, |log_id| log_id.index + 1);
        self.lock().entries.split_off(&first_removed);
        self.writer.write(Op::Truncate(first_removed)).await
    }

    async fn purge(&mut self, log_id: LogId) -> io::Result<()> {
        self.writer.write(Op::Purge(log_id)).await?;
        let mut log = self.lock();
        log.entries = log.entries.split_off(&(log_id.index + 1));
        log.purged = Some(log_id);
        log.bytes = 0;
        Ok(())
    }
}

/// Whether the range has no index. `BTreeMap::range` panics on a range that ends before it starts.
fn is_empty(bounds: &(std::ops::Bound<u64>, std::ops::Bound<u64>)) -> bool {
    use std::ops::Bound::{Excluded, Included, Unbounded};
    match *bounds {
        (Included(start), Included(end)) => start > end,
        (Included(start) | Excluded(start), Excluded(end)) => start >= end,
        (Excluded(start), Included(end)) => start >= end,
        (Unbounded, _) | (_, Unbounded) => false,
    }
}
