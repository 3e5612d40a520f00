//! A validated XdpAddressPool, or a pool of the fleet configuration.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

use crate::{AddressRange, Interfaces, NodeSelector, ObjectRef};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct AddressPool {
    /// A pool of the fleet configuration has only a name.
    pub object: ObjectRef,
    pub ranges: Vec<AddressRange>,
    pub auto_assign: bool,
    pub avoids_buggy: bool,
    pub priority: i32,
    pub namespaces: Vec<String>,
    pub namespace_selectors: Vec<NodeSelector>,
    /// The namespaces that match a selector. The index sets it once their labels are known.
    pub selected_namespaces: Option<BTreeSet<String>>,
    pub service_selectors: Vec<NodeSelector>,
    pub nodes: Option<NodeSelector>,
    pub interfaces: Option<Interfaces>,
    /// The names of the BGP peers that get its addresses. `None` for all.
    pub peers: Option<Vec<String>>,
    /// Whether nodes answer ARP and NDP for its addresses. `None` leaves that to each node's subnets, and to `off_link_vips`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub layer2: Option<bool>,
    /// The VIPs for which nodes answer by default, although they are outside the nodes' subnets. Only a snapshot has them.
    #[serde(skip)]
    pub off_link_vips: BTreeSet<IpAddr>,
    /// Nodes stop announcing the address of a Service without endpoints.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub withdraws_empty: bool,
    /// The groups of namespaces whose load balancers may share an address.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub sharing: Vec<Vec<String>>,
    /// The name of the fleet's webhook that moves its addresses.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub webhook: Option<String>,
    /// The object no longer grants these addresses. They stay only while they are in use.
    pub is_retired: bool,
}

impl From<&sluice_plan::AddressPool> for AddressPool {
    fn from(pool: &sluice_plan::AddressPool) -> AddressPool {
        let prefixes = pool.prefixes.iter().filter_map(|text| text.parse::<IpNet>().ok());
        AddressPool {
            object: ObjectRef { name: pool.name.clone(), ..ObjectRef::default() },
            ranges: prefixes.map(AddressRange::from).collect(),
            auto_assign: true,
            namespaces: pool.namespaces.clone(),
            ..AddressPool::default()
        }
    }
}

impl AddressPool {
    pub fn holds(&self, address: IpAddr) -> bool {
        self.ranges.iter().any(|range| range.contains(address))
    }

    /// Returns the layer 2 setting of the first pool that has one and holds the address.
    pub fn layer2_of(pools: &[AddressPool], address: IpAddr) -> Option<bool> {
        pools.iter().filter(|pool| pool.holds(address)).find_map(|pool| pool.layer2)
    }

    /// Returns the name of the webhook that moves the address, if its pool has one.
    pub fn webhook_of(pools: &[AddressPool], address: IpAddr) -> Option<&str> {
        pools.iter().filter(|pool| pool.holds(address)).find_map(|pool| pool.webhook.as_deref())
    }

    /// Whether load balancers of these two namespaces may both use the address.
    pub fn may_share(pools: &[AddressPool], address: IpAddr, own: &str, other: &str) -> bool {
        let has_both = |group: &Vec<String>| {
            [own, other].iter().all(|namespace| group.iter().any(|listed| listed == namespace))
        };
        own == other || pools.iter().any(|pool| pool.sharing.iter().any(has_both) && pool.holds(address))
    }

    pub fn is_granted_to(&self, namespace: &str) -> bool {
        !self.restricts_namespaces()
            || self.namespaces.iter().any(|listed| listed == namespace)
            || self.selected_namespaces.as_ref().is_some_and(|selected| selected.contains(namespace))
    }

    pub fn selects_service(&self, labels: &BTreeMap<String, String>) -> bool {
        self.service_selectors.is_empty()
            || self.service_selectors.iter().any(|selector| selector.matches(labels))
    }

    /// Whether every Service may use it.
    pub fn is_open(&self) -> bool {
        !self.restricts_namespaces() && self.service_selectors.is_empty()
    }

    fn restricts_namespaces(&self) -> bool {
        !self.namespaces.is_empty() || !self.namespace_selectors.is_empty()
    }
}
