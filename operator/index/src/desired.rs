//! The desired state, which a source publishes in full on every change.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

use ipnet::IpNet;
use k8s_openapi::api::core::v1::Service;
use serde::{Deserialize, Serialize};
use sluice_admit::Platform;
use sluice_crds::{
    Kind, XdpAddressPool, XdpAddressSet, XdpBgpPeer, XdpFilter, XdpFilterSpec, XdpLoadBalancer,
    XdpProtection, printable,
};
use sluice_plan::{FailsafeEntry, Fleet, Hash, encode};
use sluice_policy::ListRef;
use sluice_sets::ListState;

use crate::cni::CniSettings;
use crate::entry::metadata;
use crate::service::{Endpoints, ServiceKey};

/// A snapshot of a source.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Desired {
    /// False until the first complete read. Before that, a missing object does not imply a deletion.
    pub synced: bool,
    pub objects: BTreeMap<ObjectKey, Arc<Object>>,
    /// Objects that exist but have not been readable since this process started.
    pub unread: BTreeSet<ObjectKey>,
    /// Part of the source has not been readable since this process started, so any object may exist there.
    pub partial: bool,
    /// The objects that are known to be deleted although the snapshot is partial.
    pub removed: BTreeSet<ObjectKey>,
    /// The ConfigMap and file lists that address sets refer to. Feeds are handled separately.
    pub lists: BTreeMap<ListRef, ListState>,
    /// The approval annotations of XdpMitigations, by name. True approves and false rejects.
    pub approvals: BTreeMap<String, bool>,
    /// Read errors. The affected objects keep their last readable contents.
    pub problems: Vec<SourceError>,
    /// `None` if the configuration has not been readable since this process started.
    pub fleet: Option<Fleet>,
    /// The failsafe ports that apply while no node has Kubernetes. `None` in a cluster, and if the configuration lists its ports.
    pub ports_without_kubernetes: Option<Vec<FailsafeEntry>>,
    /// The API server's endpoints are unread, or it has withdrawn them for a restart, so `fleet` lacks them.
    pub endpoints_unread: bool,
    /// The addresses of the cluster's Services and their owners. No VIP may use them. `None` if they are unknown.
    pub services: Option<sluice_admit::Taken>,
    /// The addresses of pods that lie within an address pool, and their owners.
    pub pods: Option<BTreeMap<IpAddr, String>>,
    /// The Services that have the type LoadBalancer or a condition, or that a balancer names. `None` while they are unread.
    pub service_objects: Option<BTreeMap<ServiceKey, Arc<Service>>>,
    /// The endpoints of every Service that a balancer names, whether it exists or not. Empty while EndpointSlices are unread.
    pub endpoints: BTreeMap<ServiceKey, Endpoints>,
    /// The cluster's nodes. `None` in directory mode, where agents report their own labels.
    pub nodes: Option<BTreeMap<String, NodeObject>>,
    /// The labels of the cluster's namespaces. `None` while they are unread, and if no pool selects namespaces.
    pub namespaces: Option<BTreeMap<String, BTreeMap<String, String>>>,
    pub cni: CniSettings,
    /// The number of the last relist request that this state reflects. A source that never needs a relist uses the maximum.
    pub listed: u64,
    /// Counts the source's recoveries from outages. After one, the API server may have been restored from an older backup,
    /// including the statuses.
    pub outages: u64,
    /// The error, while the API server does not list the policies or the nodes.
    pub api_error: Option<String>,
}

impl Desired {
    pub(crate) fn platform(&self) -> Platform {
        if self.nodes.is_some() { Platform::Kubernetes } else { Platform::Machines }
    }

    /// Whether some objects that the snapshot lacks are known to be deleted.
    pub(crate) fn shows_deletions(&self) -> bool {
        self.synced && (!self.partial || !self.removed.is_empty())
    }

    /// Whether the object may exist in the source, even if it is unreadable.
    pub(crate) fn may_contain(&self, key: &ObjectKey) -> bool {
        (self.partial && !self.removed.contains(key))
            || self.objects.contains_key(key)
            || self.unread.contains(key)
    }

    /// Returns a copy without objects and addresses, for a source that may be stale. The copy is marked as partial, so the index
    /// retains the objects that it has.
    #[must_use]
    pub fn without_objects(&self) -> Desired {
        let Desired { synced, fleet, ports_without_kubernetes, nodes, cni, listed, api_error, .. } =
            self.clone();
        Desired {
            synced,
            fleet,
            ports_without_kubernetes,
            nodes,
            cni,
            listed,
            api_error,
            partial: true,
            endpoints_unread: true,
            ..Desired::default()
        }
    }

    pub fn pools(&self) -> impl Iterator<Item = &XdpAddressPool> {
        self.objects
            .values()
            .filter_map(|object| if let Object::AddressPool(pool) = &**object { Some(pool) } else { None })
    }

    /// Hashes the parts of a cluster from which the index derives its address pools.
    pub fn pools_version(&self) -> Hash {
        let pools: Vec<_> = self.pools().map(|pool| (&pool.metadata.uid, pool.metadata.generation)).collect();
        let fleet_pools = self.fleet.as_ref().map(|fleet| &fleet.address_pools);
        Hash::of(&encode(&(pools, fleet_pools, &self.namespaces)))
    }

    /// Whether this state lacks an object, a generation or a node label of `earlier`, as it would after a restore from a backup.
    pub fn may_predate(&self, earlier: &Desired) -> bool {
        let is_kept = |(key, old): (&ObjectKey, &Arc<Object>)| {
            let old = metadata(old);
            let new = self.objects.get(key).map(|object| metadata(object));
            new.is_some_and(|new| new.uid == old.uid && new.generation >= old.generation)
        };
        !earlier.objects.iter().all(is_kept) || self.labels_hash() != earlier.labels_hash()
    }

    /// Hashes the cluster's node names and labels.
    pub(crate) fn labels_hash(&self) -> Option<Hash> {
        let labels: Vec<_> = self.nodes.as_ref()?.iter().map(|(name, node)| (name, &node.labels)).collect();
        Some(Hash::of(&encode(&labels)))
    }
}

/// The relevant parts of a Kubernetes Node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeObject {
    /// The ports of an API server that runs on this node.
    pub api_ports: Vec<u16>,
    /// The other TCP ports at which its distribution's control plane admits new nodes.
    pub join_ports: &'static [u16],
    pub labels: BTreeMap<String, String>,
    /// The creation time in Unix milliseconds.
    pub since: i64,
    /// Whether the node should run an agent, or `None` if that is unknown.
    pub runs_agent: Option<bool>,
    /// The internal and external addresses in its status.
    pub addresses: Vec<IpAddr>,
    /// Its first InternalIP, which receives the tunneled packets of Services.
    pub internal_address: Option<IpAddr>,
    /// `spec.podCIDRs`. Empty if the CNI assigns pod addresses from its own pools.
    pub pod_ranges: Vec<IpNet>,
    /// `spec.providerID`, which a cloud's controller sets.
    pub provider_id: Option<String>,
    pub is_cordoned: bool,
    /// The node is not Ready, or its pod network is unavailable.
    pub is_unready: bool,
    pub lacks_pod_network: bool,
}

#[derive(Clone, Debug, PartialEq)]
pub enum Object {
    Filter(XdpFilter),
    Balancer(XdpLoadBalancer),
    Set(XdpAddressSet),
    Protection(XdpProtection),
    BgpPeer(XdpBgpPeer),
    AddressPool(XdpAddressPool),
}

impl Object {
    pub fn filter_spec(&self) -> Option<&XdpFilterSpec> {
        if let Object::Filter(filter) = self { Some(&filter.spec) } else { None }
    }

    pub fn balancer(&self) -> Option<&XdpLoadBalancer> {
        if let Object::Balancer(balancer) = self { Some(balancer) } else { None }
    }
}

/// Kind, namespace (empty for cluster-scoped kinds) and name.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ObjectKey {
    pub kind: Kind,
    pub namespace: String,
    pub name: String,
}

impl ObjectKey {
    pub fn new(kind: Kind, namespace: &str, name: &str) -> ObjectKey {
        ObjectKey { kind, namespace: namespace.to_owned(), name: name.to_owned() }
    }
}

impl fmt::Display for ObjectKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.namespace.is_empty() {
            write!(f, "{}/{}", self.kind, self.name)
        } else {
            write!(f, "{}/{}/{}", self.kind, self.namespace, self.name)
        }
    }
}

/// A part of the source that could not be applied, with its location and a fix.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct SourceError {
    /// The file with line and column, or the object's name.
    pub place: String,
    pub message: String,
}

impl fmt::Display for SourceError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", printable(&self.place), printable(&sluice_crds::abridged(&self.message)))
    }
}
