//! Models the program's records of connections.

use std::collections::BTreeMap;

use sluice_abi::handshake;
use sluice_balance::scan::{self, Edits};

use crate::network::{Flag, HostId, Segment, Time};

pub struct Records {
    capacity: usize,
    /// The last use of each open connection's record.
    open: BTreeMap<u64, Time>,
    /// The key, the entry and the time, by index. Only this many indexes exist.
    handshakes: BTreeMap<u32, (u64, u64, Time)>,
    indexes: u32,
    /// The record that has kept the current packet.
    pub(super) claim: Option<u64>,
    /// The table has lacked room for a connection.
    pub(crate) has_overflowed: bool,
}

impl Records {
    pub fn new(capacity: usize, indexes: u32) -> Records {
        let (open, handshakes) = Default::default();
        Records { capacity, open, handshakes, indexes, claim: None, has_overflowed: false }
    }

    /// Updates the record of a connection on this node, or on a `backend` without an agent. Returns whether there is one.
    pub(super) fn look_up(&mut self, segment: &Segment, backend: Option<HostId>, now: Time) -> bool {
        let key = segment.flow().fingerprint(backend.map_or(0, |host| (host as u64 + 1) << 56));
        let index = handshake::index(key) % self.indexes;
        if segment.flag == Flag::Syn {
            self.handshakes.insert(index, (key, key, now));
            return true;
        }
        let entry = self
            .handshakes
            .get(&index)
            .copied()
            .filter(|(of, entry, at)| *of == key && (*entry != key || now < at + 4_500));
        if entry.is_some_and(|(_, entry, _)| entry == key) {
            self.handshakes.remove(&index);
        } else if !self.open.contains_key(&key) {
            return entry.is_some_and(|(_, entry, _)| handshake::admits(entry, key, segment.sequence));
        }
        self.insert(key, now);
        if segment.flag == Flag::Fin {
            self.close_key(key, segment);
        }
        self.claim = Some(key);
        true
    }

    pub(super) fn close(&mut self, segment: &Segment) {
        self.close_key(segment.flow().fingerprint(0), segment);
    }

    fn close_key(&mut self, key: u64, segment: &Segment) {
        if self.open.remove(&key).is_some() {
            self.handshakes.insert(
                handshake::index(key) % self.indexes,
                (key, handshake::closing(key, segment.sequence), 0),
            );
        }
    }

    fn insert(&mut self, key: u64, now: Time) {
        self.open.insert(key, now);
        if self.open.len() > self.capacity
            && let Some((&oldest, _)) = self.open.iter().min_by_key(|(_, used)| **used)
        {
            self.open.remove(&oldest);
            self.has_overflowed = true;
        }
    }

    /// Returns true if the program at egress drops the stack's reset for the current packet.
    pub(crate) fn withholds_reset(&mut self) -> bool {
        self.claim.take().map(|key| self.open.remove(&key)).is_some()
    }

    pub(crate) fn read(&self) -> scan::Records {
        scan::Records {
            seed: 0,
            capacity: self.capacity,
            fingerprints: self.open.keys().map(|key| (*key, true)).collect(),
        }
    }

    pub(crate) fn edit(&mut self, edits: Edits, now: Time) {
        edits.remove.iter().for_each(|key| _ = self.open.remove(key));
        edits.add.into_iter().for_each(|key| self.insert(key, now));
        self.has_overflowed |= self.open.len() >= self.capacity / 2;
    }
}
