//! The index's record of a node: its labels, addresses and capabilities.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use ipnet::IpNet;
use serde::{Deserialize, Serialize};
use sluice_admit::Owner;

use crate::previous_release;

/// A node whose agent has connected at least once. The record remains after a disconnect, because policies still select the node
/// and must report it as not programmed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Node {
    /// The agent's own labels (directory mode).
    pub labels: BTreeMap<String, String>,
    pub addresses: BTreeSet<IpAddr>,
    /// The prefixes on the node's links. Empty if they are unknown.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub subnets: BTreeSet<IpNet>,
    /// The operator stores this field and the next outside the index.
    #[serde(skip)]
    pub gateways_and_resolvers: BTreeSet<IpAddr>,
    /// The ports of the node's SSH server, other than 22.
    #[serde(skip)]
    pub ssh_ports: BTreeSet<u16>,
    #[serde(default, rename = "takes", serialize_with = "previous_release::write_capabilities")]
    pub capabilities: Capabilities,
    /// The agent has found no Kubernetes on the node.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub without_kubernetes: bool,
    /// Only the node's name is known, because the store with its record was lost.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_placeholder: bool,
}

/// A node together with the labels against which selectors are matched.
#[derive(Clone, Copy)]
pub(crate) struct KnownNode<'a> {
    pub name: &'a str,
    pub node: &'a Node,
    pub labels: &'a BTreeMap<String, String>,
    pub is_cordoned: bool,
    pub is_unready: bool,
    pub lacks_pod_network: bool,
    /// The SSH ports that the failsafe adds to its default ports. `None` if it adds none.
    pub ssh_ports: Option<&'a BTreeSet<u16>>,
    /// The uids of the load balancers that it may still be handing over.
    pub hands_over: Option<&'a BTreeSet<String>>,
}

impl<'a> KnownNode<'a> {
    pub fn is_out_of_service(&self) -> bool {
        self.is_cordoned || self.is_unready
    }

    /// Returns the node's addresses, each with its owner.
    pub fn claims(&self) -> impl Iterator<Item = (IpAddr, Owner)> + use<'a> {
        let owner = Owner::Node(self.name.to_owned());
        self.node.addresses.iter().map(move |address| (*address, owner.clone()))
    }
}

/// The features and limits of a node that affect its plan.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Capabilities {
    /// The kernel supports tcx links.
    pub tcx: bool,
    /// The maximum number of flattened rules in a plan.
    pub entries: u64,
    /// The limit on the total weight of a plan's address sets.
    pub set_prefixes: u64,
}

/// An agent that reports no capabilities is assumed to have them all. It rejects any plan that it cannot load.
impl Default for Capabilities {
    fn default() -> Self {
        Capabilities { tcx: true, entries: u64::MAX, set_prefixes: u64::MAX }
    }
}
