//! Reads and changes the records of the connections in draining slots (`ebpf/src/balance/connections.rs`).

use std::collections::BTreeSet;
use std::io;
use std::os::fd::{AsFd, OwnedFd};

use sluice_abi::MAX_HANDSHAKES;

use crate::bpf;

/// The low bit of a handshake entry, which is not part of the fingerprint.
const CLOSING: u64 = 1;

pub struct ConnectionRecords {
    /// The seed of the fingerprints.
    pub seed: u64,
    pub(crate) connections: OwnedFd,
    pub(crate) handshakes: OwnedFd,
}

impl ConnectionRecords {
    pub fn fingerprints(&self) -> io::Result<BTreeSet<u64>> {
        let (open, changing) =
            (bpf::read_all(self.connections.as_fd())?, bpf::array_values(self.handshakes.as_fd())?);
        let words = open.iter().filter_map(|(key, _)| key.first_chunk()).chain(changing.as_chunks().0);
        Ok(words.map(|word| u64::from_ne_bytes(*word) & !CLOSING).filter(|word| *word != 0).collect())
    }

    pub fn add(&self, fingerprint: u64) -> io::Result<()> {
        bpf::update(self.connections.as_fd(), &fingerprint.to_ne_bytes(), &[1])
    }

    pub fn remove(&self, fingerprint: u64) -> io::Result<()> {
        let (index, mut entry) = (((fingerprint >> 32) as u32 % MAX_HANDSHAKES).to_ne_bytes(), [0; 8]);
        bpf::lookup(self.handshakes.as_fd(), &index, &mut entry)?;
        if u64::from_ne_bytes(entry) & !CLOSING == fingerprint {
            bpf::update(self.handshakes.as_fd(), &index, &[0; 8])?;
        }
        match bpf::delete(self.connections.as_fd(), &fingerprint.to_ne_bytes()) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            result => result,
        }
    }
}
