//! The desired state, which a source publishes in full on every change.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

use ipnet::IpNet;
use k8s_openapi::api::core::v1::Service;
use serde::{Deserialize, Serialize};
use sluice_crds::{Kind, XdpAddressSet, XdpFilter, XdpFilterSpec, XdpLoadBalancer, XdpProtection, printable};
use sluice_plan::{Fleet, Hash, encode};
use sluice_policy::ListRef;
use sluice_sets::ListState;

use crate::service::{Endpoints, ServiceKey};

/// The state of a source at one moment.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Desired {
    /// False until everything was read once: nothing may be concluded from absence before.
    pub synced: bool,
    pub objects: BTreeMap<ObjectKey, Arc<Object>>,
    /// Objects that are there and could not be read since this process started.
    pub unread: BTreeSet<ObjectKey>,
    /// Kinds that the source may not list. Their known objects stay.
    pub unread_kinds: BTreeSet<Kind>,
    /// A part of the source could not be read since this process started, and may hold any object.
    pub partial: bool,
    /// What address sets draw from, but for feeds.
    pub lists: BTreeMap<ListRef, ListState>,
    /// The approval annotations of XdpMitigations, by name. True approves and false rejects.
    pub approvals: BTreeMap<String, bool>,
    /// What could not be read; the objects concerned are those of the last good reading.
    pub problems: Vec<Problem>,
    /// `None` if it could not be read since this process started.
    pub fleet: Option<Fleet>,
    /// Where the API server is could not be read since this process started: `fleet` lacks it.
    pub endpoints_unread: bool,
    /// Addresses of the cluster's Services, which no VIP may take, and whose they are; `None` where that cannot be known.
    pub services: Option<BTreeMap<IpAddr, String>>,
    /// The same of its pods, those in address pools only.
    pub pods: Option<BTreeMap<IpAddr, String>>,
    /// The Services that have the type LoadBalancer or a condition, or that a balancer names. `None` while they are unread.
    pub service_objects: Option<BTreeMap<ServiceKey, Arc<Service>>>,
    /// The endpoints of every Service that a balancer names, whether it exists or not. Empty while EndpointSlices are unread.
    pub endpoints: BTreeMap<ServiceKey, Endpoints>,
    /// The cluster's nodes; `None` where agents name their own labels (directory mode).
    pub nodes: Option<BTreeMap<String, NodeObject>>,
    /// The last request to list the objects anew that this follows; the highest number of a source that needs none.
    pub listed: u64,
    /// Grows whenever the source is back from an outage: its store may be an older one then, statuses and all.
    pub outages: u64,
}

impl Desired {
    /// Whether the source has this object, readable or not, as far as it is known.
    pub(crate) fn names(&self, key: &ObjectKey) -> bool {
        self.partial
            || self.objects.contains_key(key)
            || self.unread.contains(key)
            || self.unread_kinds.contains(&key.kind)
    }

    /// Of a source that may be behind: all but the objects and their addresses, of which those stay that are held.
    #[must_use]
    pub fn without_objects(&self) -> Desired {
        let Desired { synced, fleet, nodes, listed, .. } = self.clone();
        Desired { synced, fleet, nodes, listed, partial: true, endpoints_unread: true, ..Desired::default() }
    }

    /// Returns the empty match fields of all filters. They cause warnings but do not change a filter's generation.
    pub(crate) fn empty_fields(&self) -> impl Iterator<Item = (&ObjectKey, (&str, &str))> {
        let specs = self.objects.iter().filter_map(|(key, object)| Some((key, object.filter_spec()?)));
        specs.flat_map(|(key, spec)| spec.empty_fields().map(move |field| (key, field)))
    }

    /// Over the cluster's nodes and their labels.
    pub(crate) fn labels(&self) -> Option<Hash> {
        let labels: Vec<_> = self.nodes.as_ref()?.iter().map(|(name, node)| (name, &node.labels)).collect();
        Some(Hash::of(&encode(&labels)))
    }
}

/// A node as the cluster knows it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeObject {
    pub labels: BTreeMap<String, String>,
    /// When it was made, in Unix milliseconds.
    pub since: i64,
    /// Whether an agent is meant to run there, where that is known.
    pub runs_agent: Option<bool>,
    /// The internal and external addresses in its status.
    pub addresses: Vec<IpAddr>,
    /// Its first InternalIP, which receives the tunneled packets of Services.
    pub internal_address: Option<IpAddr>,
    /// `spec.podCIDRs`. Empty if the CNI assigns pod addresses from its own pools.
    pub pod_ranges: Vec<IpNet>,
}

#[derive(Clone, Debug, PartialEq)]
pub enum Object {
    Filter(XdpFilter),
    Balancer(XdpLoadBalancer),
    Set(XdpAddressSet),
    Protection(XdpProtection),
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

/// Something in the source that is not in force, with where it is and what to do.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Problem {
    /// File with line and column, or the object.
    pub place: String,
    pub message: String,
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", printable(&self.place), printable(&self.message))
    }
}
