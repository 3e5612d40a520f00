//! Maintains the node's redirect targets: the interfaces that rules name, and the AF_XDP sockets that applications register.
//!
//! The maps are pinned, so a registration outlives the agent and every plan. It ends when the application closes its socket.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};
use std::sync::{Mutex, PoisonError};

use sluice_abi::{ANY_QUEUE, MAX_SOCKETS, TargetKey};

use crate::bpf;

/// A handle that any thread can use.
#[derive(Debug)]
pub struct RedirectMaps {
    targets: OwnedFd,
    /// The lock keeps two registrations from choosing one position.
    sockets: Mutex<OwnedFd>,
}

impl RedirectMaps {
    pub(crate) fn new(targets: OwnedFd, sockets: OwnedFd) -> RedirectMaps {
        RedirectMaps { targets, sockets: Mutex::new(sockets) }
    }

    /// Registers a socket that is bound to the key's interface and queue. It replaces an earlier one with that key.
    pub fn register(&self, key: TargetKey, socket: BorrowedFd<'_>) -> io::Result<()> {
        let sockets = self.sockets.lock().unwrap_or_else(PoisonError::into_inner);
        let registered = self.read(is_socket)?;
        let used: BTreeSet<u32> = registered.values().copied().collect();
        let position =
            registered.get(&key).copied().or_else(|| (0..MAX_SOCKETS).find(|free| !used.contains(free)));
        let position = position.ok_or_else(|| {
            io::Error::other(format!("this node already has {MAX_SOCKETS} registered sockets"))
        })?;
        bpf::update(sockets.as_fd(), &position.to_ne_bytes(), &socket.as_raw_fd().to_ne_bytes())?;
        self.insert(&key, position)
    }

    /// Returns the registered sockets, and forgets those whose interface is gone. A closed socket stays listed until a packet
    /// misses it.
    pub fn sockets(&self, interface_exists: impl Fn(u32) -> bool) -> io::Result<Vec<TargetKey>> {
        let registered = self.read(is_socket)?.into_keys();
        let (present, gone): (Vec<_>, Vec<_>) = registered.partition(|key| interface_exists(key.ingress));
        for key in &gone {
            self.remove(key)?;
        }
        Ok(present)
    }

    /// Replaces the interface targets. Each value is the index of the interface that transmits.
    pub fn set_interfaces(&self, wanted: &BTreeMap<TargetKey, u32>) -> io::Result<()> {
        let present = self.read(|key| !is_socket(key))?;
        for key in present.keys() {
            if !wanted.contains_key(key) {
                self.remove(key)?;
            }
        }
        for (key, index) in wanted {
            if present.get(key) != Some(index) {
                self.insert(key, *index)?;
            }
        }
        Ok(())
    }

    fn read(&self, keep: impl Fn(&TargetKey) -> bool) -> io::Result<BTreeMap<TargetKey, u32>> {
        let elements = bpf::read_all(self.targets.as_fd())?.into_iter();
        let decoded = elements
            .map(|(key, value)| (bytemuck::pod_read_unaligned(&key), bytemuck::pod_read_unaligned(&value)));
        Ok(decoded.filter(|(key, _)| keep(key)).collect())
    }

    pub fn insert(&self, key: &TargetKey, value: u32) -> io::Result<()> {
        bpf::update(self.targets.as_fd(), bytemuck::bytes_of(key), &value.to_ne_bytes())
    }

    /// The program may have removed the key meanwhile.
    fn remove(&self, key: &TargetKey) -> io::Result<()> {
        match bpf::delete(self.targets.as_fd(), bytemuck::bytes_of(key)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            result => result,
        }
    }
}

/// A socket is bound to one queue, and an interface target applies to all.
fn is_socket(key: &TargetKey) -> bool {
    key.queue != ANY_QUEUE
}
