//! Reads and changes the records of SYNs and of closing connections (`ebpf/src/balance/connections.rs`).

use std::collections::BTreeMap;
use std::io;
use std::os::fd::{AsFd, OwnedFd};

use sluice_abi::handshake::{self, CLOSING};

use crate::bpf;

pub struct Handshakes(pub(crate) OwnedFd);

/// How many calls of [`Handshakes::expire`] in a row have found each SYN.
#[derive(Default)]
pub struct HandshakeAges(BTreeMap<u64, u32>);

impl Handshakes {
    /// Removes the SYNs that the last `lifetime` calls have also found. The client has sent this node no second packet for them.
    pub fn expire(&self, ages: &mut HandshakeAges, lifetime: u32) -> io::Result<()> {
        let before = std::mem::take(&mut ages.0);
        for (_, syn) in self.entries()?.into_iter().filter(|(_, entry)| entry & CLOSING == 0) {
            match before.get(&syn).copied().unwrap_or(0) {
                age if age < lifetime => _ = ages.0.insert(syn, age + 1),
                _ => self.remove(syn)?,
            }
        }
        Ok(())
    }

    pub(super) fn fingerprints(&self) -> io::Result<impl Iterator<Item = u64>> {
        Ok(self.entries()?.into_iter().map(|(index, entry)| handshake::key(entry, index)))
    }

    pub(super) fn remove(&self, fingerprint: u64) -> io::Result<()> {
        let (index, mut entry) = (handshake::index(fingerprint).to_ne_bytes(), [0; 8]);
        bpf::lookup(self.0.as_fd(), &index, &mut entry)?;
        if handshake::is_of(u64::from_ne_bytes(entry), fingerprint) {
            bpf::update(self.0.as_fd(), &index, &[0; 8])?;
        }
        Ok(())
    }

    /// Returns the entries in use, each with its index.
    fn entries(&self) -> io::Result<Vec<(u32, u64)>> {
        let values = bpf::array_values(self.0.as_fd())?;
        let entries = values.as_chunks().0.iter().map(|word| u64::from_ne_bytes(*word));
        Ok((0..).zip(entries).filter(|(_, entry)| *entry != 0).collect())
    }
}
