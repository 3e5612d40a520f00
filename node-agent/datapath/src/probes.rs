//! Registers running health checks, so that the program hands their replies to the agent.

use std::io;
use std::os::fd::{AsFd, OwnedFd};

use sluice_abi::ProbeKey;

use crate::bpf;

/// A handle that any thread can use, so that checks do not wait while a plan loads.
#[derive(Debug)]
pub struct ProbeRegistry(pub(crate) OwnedFd);

impl ProbeRegistry {
    pub fn insert(&self, key: &ProbeKey) -> io::Result<()> {
        bpf::update(self.0.as_fd(), bytemuck::bytes_of(key), &[1])
    }

    pub fn remove(&self, key: &ProbeKey) -> io::Result<()> {
        bpf::delete(self.0.as_fd(), bytemuck::bytes_of(key))
    }

    /// Removes the entries that an earlier process left.
    pub(crate) fn clear(&self) -> io::Result<()> {
        for (key, _) in bpf::read_all(self.0.as_fd())? {
            bpf::delete(self.0.as_fd(), &key)?;
        }
        Ok(())
    }
}
