//! Updates the node-local maps in place: the node's addresses and control peers.

use std::collections::BTreeSet;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};

use sluice_abi::{ControlPeer, NodeAddress, failsafe_bit};
use sluice_plan::ControlEndpoint;

use crate::addresses::{address_bytes, control_peer};
use crate::balancer::Site;
use crate::bpf;
use crate::error::{Context, Result};

#[derive(Clone, Debug, Default)]
pub struct NodeMaps {
    pub site: Site,
    /// The operator and API server endpoints that this node connects to.
    pub peers: BTreeSet<ControlEndpoint>,
}

/// The maps of the control peers.
#[derive(Debug)]
pub struct Peers<F = OwnedFd> {
    pub set: F,
    /// `failsafe_bit`s of their ports.
    pub ports: F,
}

impl<F: AsFd> Peers<F> {
    pub fn ports(&self) -> Result<u64> {
        let elements = bpf::read_all(self.ports.as_fd()).context(|| "reading the peers' ports".into())?;
        Ok(elements.first().map_or(0, |(_, ports)| bytemuck::pod_read_unaligned(ports)))
    }

    fn write_ports(&self, ports: u64) -> Result<()> {
        bpf::update(self.ports.as_fd(), &0u32.to_ne_bytes(), &ports.to_ne_bytes())
            .context(|| "writing the peers' ports".into())
    }
}

impl NodeMaps {
    pub fn write_addresses(&self, map: BorrowedFd<'_>) -> Result<()> {
        let wanted =
            self.site.addresses.iter().map(|address| NodeAddress { address: address_bytes(*address) });
        write_set(map, &wanted.collect(), "node addresses")
    }

    /// The port filter must always cover the peer set, so it is widened before the update and narrowed
    /// afterwards.
    pub fn write_peers<F: AsFd>(&self, maps: &Peers<F>, plan: &[ControlEndpoint]) -> Result<()> {
        let wanted: BTreeSet<ControlPeer> = self.peers.iter().chain(plan).map(control_peer).collect();
        let ports = wanted.iter().fold(0, |ports, peer| ports | failsafe_bit(peer.port.into()));
        maps.write_ports(maps.ports()? | ports)?;
        write_set(maps.set.as_fd(), &wanted, "control peers")?;
        maps.write_ports(ports)
    }
}

/// Updates a set without touching the keys that remain. Deletes before it inserts, because the map may be
/// full.
fn write_set<K: bytemuck::Pod + Ord>(map: BorrowedFd<'_>, wanted: &BTreeSet<K>, what: &str) -> Result<()> {
    let elements = bpf::read_all(map).context(|| format!("reading the {what}"))?;
    let present: BTreeSet<K> = elements.iter().map(|(key, _)| bytemuck::pod_read_unaligned(key)).collect();
    for key in present.difference(wanted) {
        bpf::delete(map, bytemuck::bytes_of(key)).context(|| format!("removing from the {what}"))?;
    }
    for key in wanted.difference(&present) {
        bpf::update(map, bytemuck::bytes_of(key), &[1]).context(|| format!("adding to the {what}"))?;
    }
    Ok(())
}
