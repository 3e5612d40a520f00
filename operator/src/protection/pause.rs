//! Keeps the fleet-wide pause of automatic dropping in the raft store.

use sluice_policy::{Protection, ProtectionMode};
use sluice_raft::{Bytes, State};

const KEY: &str = "mitigations-paused";

pub struct Pause {
    is_on: bool,
    has_changed: bool,
}

impl Pause {
    pub fn read(committed: &State) -> Pause {
        Pause {
            is_on: committed.blobs.get(KEY).is_some_and(|bytes| &bytes[..] == b"true"),
            has_changed: false,
        }
    }

    pub fn is_on(&self) -> bool {
        self.is_on
    }

    pub fn set(&mut self, is_on: bool) {
        *self = Pause { is_on, has_changed: true };
    }

    /// Returns the protections as they act now. During a pause, all have the mode Observe.
    pub fn apply<'a>(&self, protections: impl Iterator<Item = &'a Protection>) -> Vec<Protection> {
        let mode =
            |protection: &Protection| if self.is_on { ProtectionMode::Observe } else { protection.mode };
        protections.map(|protection| Protection { mode: mode(protection), ..protection.clone() }).collect()
    }

    /// Returns what to commit, if anything.
    pub fn take_entry(&mut self) -> Option<(String, Bytes)> {
        if !self.has_changed {
            return None;
        }
        self.has_changed = false;
        Some((KEY.to_owned(), self.is_on.to_string().into()))
    }
}
