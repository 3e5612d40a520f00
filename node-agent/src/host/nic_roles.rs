//! Recognises the interfaces that Kubernetes creates for pods and Services.

use std::collections::BTreeSet;

use sluice_netdev::{Facts, Nic, NodeAddr};

/// Returns the interface that holds every Service address when kube-proxy runs in IPVS mode. All nodes have those addresses.
pub fn of_services(facts: &Facts) -> Option<u32> {
    facts.nics.iter().find(|nic| nic.name == "kube-ipvs0").map(|nic| nic.index)
}

/// Whether this is the host end of a pod's interface. A node can have hundreds of these, and they change often. Some CNIs
/// give them an address, but never a subnet. The driver alone is not enough, because a node in a container has the same
/// kind of uplink.
pub fn is_of_pod(nic: &Nic, addresses: &BTreeSet<NodeAddr>) -> bool {
    let has_network =
        || addresses.iter().any(|local| local.index == nic.index && local.global && !local.is_single());
    may_be_of_pod(nic) && !has_network()
}

/// Whether the interface is a pod's, provided that it has no subnet.
pub fn may_be_of_pod(nic: &Nic) -> bool {
    matches!(nic.driver.as_deref(), Some("veth" | "netkit")) && !nic.default_route && !nic.was_outward
}
