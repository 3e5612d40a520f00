//! Completes the fleet configuration with the API server's port and the CNI's pools.

use std::collections::{BTreeMap, BTreeSet};

use ipnet::IpNet;
use sluice_plan::protocol::TCP;
use sluice_plan::{Failsafe, FailsafeEntry, Fleet};

use super::Index;
use crate::desired::{Desired, NodeObject};

/// The failsafe entry for this port stands for the API server.
const USUAL_API_PORT: u16 = 6443;
/// The failsafe applies to all nodes, so this port would also exempt every ingress controller from the filters.
const HTTPS_PORT: u16 = 443;

/// Returns the configured fleet with the API server's ports and the CNI's pools.
///
/// Values that the source cannot read at present come from `previous`. Otherwise an allow-list could cut off the API server or pods.
pub fn complete(configured: &Fleet, desired: &Desired, previous: &Fleet) -> Fleet {
    let mut fleet = configured.clone();

    let mut api_ports: BTreeSet<u16> = nodes(desired).flat_map(|node| node.api_ports.clone()).collect();
    if desired.endpoints_unread {
        let endpoints = &mut fleet.failsafe.control_endpoints;
        endpoints.extend_from_slice(&previous.failsafe.control_endpoints);
        endpoints.sort_unstable();
        endpoints.dedup();
        let was_open = |port: &u16| previous.failsafe.port(*port, TCP).is_some();
        api_ports.extend(endpoints.iter().map(|endpoint| endpoint.port).filter(was_open));
    }
    for port in api_ports {
        add_api_port(&mut fleet.failsafe, port);
    }

    let mut pools: Vec<&IpNet> =
        desired.cni.pools.iter().filter(|pool| !contains_a_node(pool, desired)).collect();
    if desired.cni.pools_unread {
        pools.extend(&previous.cluster_networks);
    }
    for pool in pools {
        if !fleet.cluster_networks.contains(pool) {
            fleet.cluster_networks.push(*pool);
        }
    }
    fleet
}

/// Opens the port to the same sources as the usual one, if the failsafe has room.
fn add_api_port(failsafe: &mut Failsafe, port: u16) {
    if let Some(usual) = failsafe.port(USUAL_API_PORT, TCP)
        && port != HTTPS_PORT
    {
        failsafe.add_port(FailsafeEntry { port, ..usual.clone() });
    }
}

fn nodes(desired: &Desired) -> impl Iterator<Item = &NodeObject> {
    desired.nodes.iter().flat_map(BTreeMap::values)
}

/// Whether the pool contains a node's address, so that it would admit the whole LAN.
/// The CNIs' defaults, 192.168.0.0/16 and 10.0.0.0/8, often do.
fn contains_a_node(pool: &IpNet, desired: &Desired) -> bool {
    nodes(desired).flat_map(|node| &node.addresses).any(|address| pool.contains(address))
}

impl Index {
    /// Returns a pool of the CNI that the cluster's networks lack. A network inside the pool stands for it, unless that network
    /// contains a node.
    pub fn omitted_pool(&self) -> Option<IpNet> {
        let networks = &self.state.fleet.cluster_networks;
        let is_listed = |pool: &IpNet| {
            networks.iter().any(|network| {
                network.contains(pool) || (pool.contains(network) && !contains_a_node(network, &self.desired))
            })
        };
        self.desired.cni.pools.iter().copied().find(|pool| !is_listed(pool))
    }

    /// Returns the TCP ports that a new node needs on the control plane's nodes, and that the failsafe lacks.
    pub fn join_ports(&self) -> Vec<u16> {
        let servers = nodes(&self.desired).filter(|node| !node.api_ports.is_empty());
        let ports: BTreeSet<_> =
            servers.flat_map(|node| node.api_ports.iter().chain(node.join_ports)).collect();
        ports
            .into_iter()
            .copied()
            .filter(|port| self.state.fleet.failsafe.port(*port, TCP).is_none())
            .collect()
    }
}
