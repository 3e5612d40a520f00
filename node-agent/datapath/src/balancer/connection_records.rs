//! Reads and changes the records of the connections in draining slots (`ebpf/src/balance/connections.rs`).

use std::collections::BTreeMap;
use std::io;
use std::os::fd::{AsFd, OwnedFd};

use sluice_balance::scan::Records;

use super::Handshakes;
use crate::bpf;

pub struct ConnectionRecords {
    /// The seed of the fingerprints.
    pub seed: u64,
    pub(crate) connections: OwnedFd,
    pub(crate) handshakes: Handshakes,
}

impl ConnectionRecords {
    /// Returns each fingerprint with whether its connection is recorded as open. The others are opening or closing.
    pub fn fingerprints(&self) -> io::Result<BTreeMap<u64, bool>> {
        let open = bpf::read_all(self.connections.as_fd())?;
        let open = open.iter().filter_map(|(key, _)| key.first_chunk()).map(|word| u64::from_ne_bytes(*word));
        let mut all: BTreeMap<u64, bool> = self.handshakes.fingerprints()?.map(|key| (key, false)).collect();
        all.extend(open.map(|key| (key, true)));
        Ok(all)
    }

    pub fn read(&self) -> io::Result<Records> {
        Ok(Records {
            seed: self.seed,
            capacity: sluice_abi::MAX_CONNECTIONS as usize,
            fingerprints: self.fingerprints()?,
        })
    }

    pub fn add(&self, fingerprint: u64) -> io::Result<()> {
        bpf::update(self.connections.as_fd(), &fingerprint.to_ne_bytes(), &[1])
    }

    pub fn remove(&self, fingerprint: u64) -> io::Result<()> {
        self.handshakes.remove(fingerprint)?;
        match bpf::delete(self.connections.as_fd(), &fingerprint.to_ne_bytes()) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            result => result,
        }
    }
}
