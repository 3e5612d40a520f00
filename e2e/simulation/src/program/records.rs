//! Models a balancer's records of the connections of backends without an agent.

use std::collections::BTreeMap;

use sluice_abi::handshake::{self, Group};

use crate::network::{Flag, HostId, Segment, Time};

pub struct Records {
    capacity: usize,
    /// The last use of each open connection's record.
    open: BTreeMap<u64, Time>,
    handshakes: Vec<Group>,
}

impl Records {
    pub fn new(capacity: usize, groups: usize) -> Records {
        Records { capacity, open: BTreeMap::new(), handshakes: vec![Group::default(); groups] }
    }

    /// Updates the record of a connection. Returns whether there is one.
    pub(super) fn look_up(&mut self, segment: &Segment, backend: HostId, now: Time) -> bool {
        let key = key(segment, backend);
        if segment.flag == Flag::Syn {
            return self.store(key, key, now);
        }
        match (self.open.contains_key(&key), self.entry(key)) {
            (true, _) => self.insert(key, now),
            (_, Some(entry)) if handshake::is_opening(*entry, ticks(now)) => {
                *entry = 0;
                self.insert(key, now);
            }
            (_, Some(entry))
                if *entry & handshake::CLOSING != 0 && handshake::admits(*entry, key, segment.sequence) =>
            {
                *entry = handshake::stamped(*entry, ticks(now));
            }
            _ => return false,
        }
        if segment.flag == Flag::Fin {
            self.close(segment, backend, now);
        }
        true
    }

    fn close(&mut self, segment: &Segment, backend: HostId, now: Time) {
        let key = key(segment, backend);
        if self.open.contains_key(&key)
            && self.store(key, handshake::closing(key, segment.sequence.wrapping_add(1)), now)
        {
            self.open.remove(&key);
        }
    }

    fn group(&mut self, key: u64) -> &mut Group {
        let index = handshake::index(key) as usize % self.handshakes.len();
        &mut self.handshakes[index]
    }

    fn entry(&mut self, key: u64) -> Option<&mut u64> {
        let group = self.group(key);
        handshake::find(*group, key).map(|position| &mut group[position])
    }

    fn store(&mut self, key: u64, entry: u64, now: Time) -> bool {
        let group = self.group(key);
        let position = handshake::find(*group, key).or_else(|| handshake::vacancy(*group, ticks(now)));
        position.map(|position| group[position] = handshake::stamped(entry, ticks(now))).is_some()
    }

    fn insert(&mut self, key: u64, now: Time) {
        self.open.insert(key, now);
        if self.open.len() > self.capacity
            && let Some((&oldest, _)) = self.open.iter().min_by_key(|(_, used)| **used)
        {
            self.open.remove(&oldest);
        }
    }

    pub(super) fn forget(&mut self, segment: &Segment, backend: HostId) {
        let key = key(segment, backend);
        self.open.remove(&key);
        if let Some(entry) = self.entry(key) {
            *entry = 0;
        }
    }
}

fn key(segment: &Segment, backend: HostId) -> u64 {
    segment.flow().fingerprint((backend as u64 + 1) << 56)
}

fn ticks(now: Time) -> u16 {
    ((now * 1_000_000) >> handshake::TICK_SHIFT) as u16
}
