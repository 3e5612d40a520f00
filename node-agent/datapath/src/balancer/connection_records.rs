//! Reads and changes the records of the connections in unsettled slots (`ebpf/src/balance/connections.rs`).

use std::io;
use std::os::fd::{AsFd, OwnedFd};

use sluice_abi::MAX_CONNECTIONS;
use sluice_balance::scan::Records;

use super::handshakes::is_opening;
use crate::bpf;

pub struct ConnectionRecords {
    /// The seed of the fingerprints.
    pub(crate) seed: u64,
    pub(crate) connections: OwnedFd,
    pub(crate) handshakes: OwnedFd,
}

impl ConnectionRecords {
    /// Returns the records of open connections. The program itself maintains those of opening and closing ones.
    pub fn read(&self) -> io::Result<Records> {
        let open = bpf::read_all(self.connections.as_fd())?;
        let fingerprints =
            open.iter().filter_map(|(key, _)| key.first_chunk()).map(|word| u64::from_ne_bytes(*word));
        Ok(Records {
            seed: self.seed,
            capacity: MAX_CONNECTIONS as usize,
            fingerprints: fingerprints.collect(),
        })
    }

    pub fn add(&self, fingerprint: u64) -> io::Result<()> {
        bpf::update(self.connections.as_fd(), &fingerprint.to_ne_bytes(), &[1])
    }

    /// Keeps the record if a new connection with the same ports has begun to use it.
    pub fn remove(&self, fingerprint: u64) -> io::Result<()> {
        if is_opening(self.handshakes.as_fd(), fingerprint)? {
            return Ok(());
        }
        match bpf::delete(self.connections.as_fd(), &fingerprint.to_ne_bytes()) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            result => result,
        }
    }
}
