//! Reads the flow table from user space, and writes the refusals, which no packet can express.

use std::io;
use std::net::IpAddr;
use std::os::fd::{AsFd, OwnedFd};
use std::sync::{Arc, Mutex, PoisonError};

use sluice_abi::{FLOW_WAYS, FlowBucket, FlowEntry, FlowKey};

use super::open_connections::Connection;
use crate::bpf;
use crate::load::node_config;
use crate::proofs::{address_hash, mix};

pub struct FlowTable {
    map: Arc<OwnedFd>,
    multipliers: [u64; 4],
    /// Keeps a refusal from coming between the check and the write of [`FlowTable::unless_refused`].
    refusing: Mutex<()>,
}

pub struct RemoteEnd {
    /// An IPv4 address is in the low 32 bits.
    pub address: u128,
    pub protocol: u8,
    pub port: u16,
}

impl FlowTable {
    pub fn new(map: OwnedFd, seed: u64) -> FlowTable {
        FlowTable { map: Arc::new(map), multipliers: node_config(seed).multipliers, refusing: Mutex::new(()) }
    }

    pub fn map(&self) -> Arc<OwnedFd> {
        self.map.clone()
    }

    pub fn has_remote_end(&self, end: &RemoteEnd) -> io::Result<bool> {
        Ok(self.entry(self.end_key(end))?.is_some())
    }

    /// Makes the connection's packets meet the rules. Its remote end would vouch for them too, so that is also refused.
    pub fn refuse(&self, connection: &Connection) -> io::Result<()> {
        let _refusing = self.refusing.lock().unwrap_or_else(PoisonError::into_inner);
        self.write_refusal(self.flow_key(connection))?;
        self.write_refusal(self.end_key(&remote_end(connection)))
    }

    /// Calls `record` unless the connection is refused.
    pub fn unless_refused(&self, connection: &Connection, record: impl FnOnce()) {
        let _refusing = self.refusing.lock().unwrap_or_else(PoisonError::into_inner);
        let entry = self.entry(self.flow_key(connection));
        if !matches!(entry, Ok(Some(entry)) if entry.is_refused()) {
            record();
        }
    }

    /// Replaces the key's entry, or else the one with the lowest state. An update that the recorder makes in the same bucket meanwhile
    /// is lost, and that flow's next packet repeats it.
    fn write_refusal(&self, key: FlowKey) -> io::Result<()> {
        let mut bucket = self.bucket(key)?;
        let rank = |word: &&mut u64| {
            let entry = FlowEntry(**word);
            (!entry.has_tag_of(key.tag()), entry.state())
        };
        if let Some(word) = bucket.iter_mut().min_by_key(rank) {
            *word = FlowEntry::refused(key).0;
        }
        bpf::update(self.map.as_fd(), &key.flow_bucket().to_ne_bytes(), bytemuck::bytes_of(&bucket))
    }

    fn entry(&self, key: FlowKey) -> io::Result<Option<FlowEntry>> {
        Ok(self.bucket(key)?.into_iter().map(FlowEntry).find(|entry| entry.has_tag_of(key.tag())))
    }

    fn bucket(&self, key: FlowKey) -> io::Result<FlowBucket> {
        let mut bucket: FlowBucket = [0; FLOW_WAYS];
        bpf::lookup(self.map.as_fd(), &key.flow_bucket().to_ne_bytes(), bytemuck::bytes_of_mut(&mut bucket))?;
        Ok(bucket)
    }

    /// Repeats `Flow::keys` of `ebpf/src/flow_table.rs`.
    fn flow_key(&self, connection: &Connection) -> FlowKey {
        let peer_hash = address_hash(remote_end(connection).address, self.multipliers);
        let ports = u64::from(connection.remote_port) << 16 | u64::from(connection.local_port);
        FlowKey::from_hash(mix(peer_hash, u64::from(connection.protocol) << 32 | ports))
    }

    /// Repeats `remote_end` of `ebpf/src/flow_table.rs`.
    fn end_key(&self, end: &RemoteEnd) -> FlowKey {
        let peer = FlowKey::from_hash(address_hash(end.address, self.multipliers));
        FlowKey::from_hash(mix(peer.bits(), u64::from(end.protocol) << 56 | u64::from(end.port) << 40))
    }
}

fn remote_end(connection: &Connection) -> RemoteEnd {
    let address = match connection.remote {
        IpAddr::V4(address) => address.to_bits().into(),
        IpAddr::V6(address) => address.to_bits(),
    };
    RemoteEnd { address, protocol: connection.protocol, port: connection.remote_port }
}
