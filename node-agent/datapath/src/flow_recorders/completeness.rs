//! Tells the programs whether the flow table has every flow of the node. Until it does, the match `connection` holds for no packet,
//! and `allowEstablished` trusts every connected UDP socket.

use std::os::fd::{AsFd, OwnedFd};
use std::sync::{Mutex, PoisonError};

use sluice_abi::defence_word::{FLOWS_COMPLETE, RECORDED_INTERFACES};

use crate::bpf;

/// The data plane's thread and the seeding thread share it.
pub struct Completeness {
    map: OwnedFd,
    is_recording: Mutex<bool>,
}

impl Completeness {
    pub fn new(map: OwnedFd) -> Completeness {
        Completeness { map, is_recording: Mutex::new(false) }
    }

    /// Notes whether every interface that needs the recorder has it. A table that an earlier process has completed stays complete.
    pub fn set_recording(&self, is_recording: bool) {
        let mut guard = self.is_recording.lock().unwrap_or_else(PoisonError::into_inner);
        *guard = is_recording;
        if !is_recording {
            self.write(FLOWS_COMPLETE, 0);
        }
    }

    /// Notes that the open connections have been added to the table.
    pub fn set_seeded(&self) {
        let is_recording = self.is_recording.lock().unwrap_or_else(PoisonError::into_inner);
        self.write(FLOWS_COMPLETE, u64::from(*is_recording));
    }

    /// Whether this process or an earlier one has completed the table.
    pub fn is_complete(&self) -> bool {
        let mut word = [0; size_of::<u64>()];
        bpf::lookup(self.map.as_fd(), &FLOWS_COMPLETE.to_ne_bytes(), &mut word).is_ok()
            && u64::from_ne_bytes(word) != 0
    }

    /// Tells the recorder which interfaces lead to networks, so that it recognises the packets that the node forwards.
    pub fn set_interfaces(&self, interfaces: impl Iterator<Item = u32>) {
        self.write(RECORDED_INTERFACES, interfaces.fold(0, |bits, ifindex| bits | 1 << (ifindex % 64)));
    }

    fn write(&self, word: u32, value: u64) {
        if let Err(error) = bpf::update(self.map.as_fd(), &word.to_ne_bytes(), &value.to_ne_bytes()) {
            tracing::warn!(%error, "cannot tell the programs what the flow table covers");
        }
    }
}
