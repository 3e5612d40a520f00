//! Groups the nodes that the same policies select into node classes, and builds the snapshot for the planner.
//!
//! One plan is compiled for each class. Nodes that lack the capabilities for that plan are identified afterwards.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use sluice_admit::ClaimError;
use sluice_plan::{Failsafe, Fleet, Hash};
use sluice_policy::{AddressPool, Balancer, BgpPeer, Filter, ObjectRef, with_ssh_ports};
use sluice_problem::{Problem, Reason};
use sluice_sets::{Contents, FeedExceptions};

use crate::cni::CniSettings;
use crate::missing_agents::MissingAgent;
use crate::node::{Capabilities, KnownNode};
use crate::selector_index::SelectorIndex;
use crate::service::ServiceFacts;
use crate::sets::SetReferenceError;
use crate::upstream::UpstreamRequest;
use crate::version_assignment::{Assigned, Versions};

/// Identifies a node class. It is stable while the same policies (by uid) select a node, whatever their contents. Nodes on the
/// previous version of a rollout form a separate class, and so do nodes that are backends.
pub type ClassKey = String;

#[derive(Clone, Debug, Default)]
pub struct Snapshot {
    /// The time against which expiries were evaluated, in Unix milliseconds.
    pub now: i64,
    pub fleet: Fleet,
    pub cni: CniSettings,
    pub classes: BTreeMap<ClassKey, Class>,
    pub node_class: BTreeMap<String, ClassKey>,
    /// The capabilities of each node, by name.
    pub capabilities: BTreeMap<String, Capabilities>,
    /// The usable version of each filter, even if it selects no node. During a rollout, this is the version that all nodes will
    /// end up with.
    pub filters: Vec<Arc<Filter>>,
    /// The expiry time of each filter in `expired`, by uid, in Unix milliseconds.
    pub expired_at: BTreeMap<String, i64>,
    /// The versions that would be in `filters` if they had not expired.
    pub expired: Vec<Arc<Filter>>,
    /// Other versions of filters that nodes may still enforce.
    pub earlier_filters: Vec<Arc<Filter>>,
    /// By node name. The reconciler fills it in from the agents' reports.
    pub rejected_edits: BTreeMap<String, Vec<RejectedEdit>>,
    /// The version that each node is assigned during a rollout, by filter uid and node name.
    pub rolling: BTreeMap<String, BTreeMap<String, Assigned>>,
    /// Contents of address sets, by name.
    pub sets: BTreeMap<String, Arc<Contents>>,
    /// The exceptions that nodes enforce with the filters. The filters here lack them, so that they keep their hashes.
    pub feed_exceptions: FeedExceptions,
    /// The timetables of the sets in use that have timed entries, by name.
    pub timetables: BTreeMap<String, crate::timetables::EncodedTimetable>,
    /// For each load balancer, the version that was granted its VIPs, even if it selects no node.
    pub balancers: Vec<Arc<Balancer>>,
    /// The last valid version of each BGP peer, even if it selects no node.
    pub bgp_peers: Vec<Arc<BgpPeer>>,
    /// The FlowSpec rules and blackhole routes of filters and mitigations.
    pub upstream: Vec<UpstreamRequest>,
    /// The address pools, in the order in which they assign addresses.
    pub pools: Vec<AddressPool>,
    /// By uid, the pools that overlap an older one, with the position of the range and the older pool's name.
    pub pool_overlaps: BTreeMap<String, (usize, String)>,
    /// The addresses of nodes and control endpoints, and those of pods and Services within the pools.
    pub taken: BTreeSet<IpAddr>,
    /// See [`Snapshot::facts_of`].
    pub service_facts: BTreeMap<String, ServiceFacts>,
    /// The reason why an object's newest version is not active, by uid. An earlier version may be in `balancers` or `filters`.
    /// Otherwise the whole object is omitted, because a partly configured service is worse for clients than none.
    pub rejected: BTreeMap<String, Rejection>,
    /// By uid, the order in which the operator first saw the objects that users wrote.
    pub arrivals: BTreeMap<String, i64>,
    /// Addresses of the nodes that each balancer (by uid) selects.
    pub balancer_nodes: BTreeMap<String, BTreeSet<IpAddr>>,
    /// By balancer uid, the backends that the committed rings and drains hold.
    pub held_backends: BTreeMap<String, BTreeSet<IpAddr>>,
    /// The `held_backends` that are no longer in the load balancer's spec.
    pub leaving_backends: BTreeMap<String, BTreeSet<IpAddr>>,
    /// The nodes that have each backend's address. Several may report an address while it moves.
    pub backend_nodes: BTreeMap<IpAddr, Vec<String>>,
    /// The nodes whose agents have not described them to this store. They count in statuses, but get no plan.
    pub placeholder_nodes: BTreeSet<String>,
    pub cordoned_nodes: BTreeSet<String>,
    /// The nodes that are not Ready, or whose pod network is unavailable.
    pub unready_nodes: BTreeSet<String>,
    pub nodes_without_pod_network: BTreeSet<String>,
    /// Addresses of every node.
    pub node_addresses: BTreeSet<IpAddr>,
    /// By policy uid, the selected nodes from which no agent has ever connected.
    pub missing_agents: BTreeMap<String, Arc<[MissingAgent]>>,
}

impl Snapshot {
    /// Returns the facts of a balancer's Service, or the defaults for static backends.
    pub fn facts_of(&self, balancer: &Balancer) -> ServiceFacts {
        let Some(service) = &balancer.options.service else { return ServiceFacts::default() };
        let key = format!("{}/{service}", balancer.object.namespace);
        self.service_facts.get(&key).cloned().unwrap_or_default()
    }

    /// Returns the failsafe that the nodes of a class enforce.
    pub fn failsafe_of(&self, class: &Class) -> Failsafe {
        let filters = Vec::from_iter(class.filters.iter().map(AsRef::as_ref));
        with_ssh_ports(self.fleet.node_failsafe(), &class.ssh_ports, &filters)
    }

    pub fn is_out_of_service(&self, node: &str) -> bool {
        self.cordoned_nodes.contains(node) || self.unready_nodes.contains(node)
    }

    pub fn class_of(&self, node: &str) -> Option<&Class> {
        self.classes.get(self.node_class.get(node)?)
    }

    /// Returns the nodes that have a filter for which `is_wanted` holds.
    pub fn nodes_with(&self, is_wanted: impl Fn(&Filter) -> bool) -> impl Iterator<Item = &String> {
        let classes =
            self.classes.values().filter(move |class| class.filters.iter().any(|filter| is_wanted(filter)));
        classes.flat_map(|class| &class.nodes)
    }
}

/// A version of a policy that a node has rejected.
#[derive(Clone, Debug)]
pub struct RejectedEdit {
    pub rejected: ObjectRef,
    pub running: Running,
    pub problem: Problem,
}

/// The replacement for a version that a node has rejected.
#[derive(Clone, Debug)]
pub enum Running {
    /// The version that it still enforces.
    Filter(Arc<Filter>),
    /// The rejected version on the interfaces of the running generation. A load balancer's rings are the same on all nodes.
    Interfaces { generation: i64, names: Vec<String> },
}

impl Running {
    pub fn generation(&self) -> i64 {
        match self {
            Running::Filter(filter) => filter.object.generation,
            Running::Interfaces { generation, .. } => *generation,
        }
    }
}

/// A conflict with other objects that keeps a valid version from becoming active.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Rejection {
    #[error("{0}")]
    Claim(ClaimError),
    #[error("{0}")]
    Set(SetReferenceError),
    /// A load balancer would exceed a limit of its nodes.
    #[error("{0}")]
    Limit(String),
}

impl Rejection {
    /// Returns the `reason` for the status conditions.
    pub fn reason(&self) -> Reason {
        match self {
            Rejection::Claim(claim) => claim.reason(),
            Rejection::Set(_) => Reason::UnknownSet,
            Rejection::Limit(_) => Reason::Invalid,
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Class {
    pub filters: Vec<Arc<Filter>>,
    pub balancers: Vec<ClassBalancer>,
    pub bgp_peers: Vec<Arc<BgpPeer>>,
    /// Whether the nodes are backends of any of `balancers`.
    pub has_backends: bool,
    /// The nodes have load balancers, and are cordoned or not Ready.
    pub is_out_of_service: bool,
    /// The ports of the nodes' SSH servers, other than 22.
    pub ssh_ports: BTreeSet<u16>,
    pub nodes: BTreeSet<String>,
}

impl Class {
    /// Returns the class's filters and load balancers.
    pub fn objects(&self) -> impl Iterator<Item = &ObjectRef> {
        self.filters
            .iter()
            .map(|filter| &filter.object)
            .chain(self.balancers.iter().map(|chosen| &chosen.balancer.object))
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClassBalancer {
    pub balancer: Arc<Balancer>,
    /// Whether the nodes run this load balancer. Otherwise they are only its backends.
    pub balances: bool,
    /// The nodes are no longer selected. They attract no traffic, and balance what still arrives.
    pub hands_over: bool,
}

pub(crate) fn snapshot(
    filters: &[Versions],
    balancers: Vec<Arc<Balancer>>,
    bgp_peers: Vec<Arc<BgpPeer>>,
    held_backends: &BTreeMap<String, BTreeSet<IpAddr>>,
    nodes: &[KnownNode],
    now: i64,
) -> Snapshot {
    let mut snapshot =
        Snapshot { now, bgp_peers, held_backends: held_backends.clone(), ..Snapshot::default() };

    let mut with_backends = Vec::new();
    for balancer in &balancers {
        let mut backends: BTreeSet<IpAddr> =
            balancer.backends.iter().map(|backend| backend.address).collect();
        let leaving = held_backends.get(&balancer.object.uid).map_or_default(|held| held - &backends);
        if !leaving.is_empty() {
            backends.extend(&leaving);
            snapshot.leaving_backends.insert(balancer.object.uid.clone(), leaving);
        }
        with_backends.push((balancer, backends));
    }
    let all_backends: BTreeSet<&IpAddr> = with_backends.iter().flat_map(|(_, backends)| backends).collect();

    let selectors = SelectorIndex::of(filters.iter().map(Versions::selector));
    for known in nodes {
        let candidates: Vec<&Versions> =
            selectors.candidates(known.labels).into_iter().map(|position| &filters[position]).collect();
        snapshot.add_node(known, &all_backends);
        for (uid, assigned) in candidates.iter().filter_map(|versions| versions.assigned(known, now)) {
            snapshot.rolling.entry(uid.to_owned()).or_default().insert(known.name.to_owned(), assigned);
        }
        let (key, class) = class_for_node(&candidates, &with_backends, &snapshot.bgp_peers, known, now);
        snapshot.add_to_class(known, key, class);
    }

    for filter in filters.iter().filter_map(Versions::final_version) {
        match filter.expires {
            Some(expiry) if filter.has_ended(now) => {
                snapshot.expired_at.insert(filter.object.uid.clone(), expiry);
                snapshot.expired.push(filter.clone());
            }
            _ => snapshot.filters.push(filter.clone()),
        }
    }
    snapshot.balancers = balancers;
    snapshot
}

impl Snapshot {
    /// Records the node's addresses, capabilities and conditions.
    fn add_node(&mut self, known: &KnownNode, all_backends: &BTreeSet<&IpAddr>) {
        let KnownNode { name, node, .. } = *known;
        self.capabilities.insert(name.to_owned(), node.capabilities);
        self.node_addresses.extend(&node.addresses);
        for address in node.addresses.iter().filter(|address| all_backends.contains(address)) {
            self.backend_nodes.entry(*address).or_default().push(name.to_owned());
        }

        if node.is_placeholder {
            self.placeholder_nodes.insert(name.to_owned());
        }
        if known.is_cordoned {
            self.cordoned_nodes.insert(name.to_owned());
        }
        if known.is_unready {
            self.unready_nodes.insert(name.to_owned());
        }
        if known.lacks_pod_network {
            self.nodes_without_pod_network.insert(name.to_owned());
        }
    }

    fn add_to_class(&mut self, known: &KnownNode, key: ClassKey, class: Class) {
        for chosen in class.balancers.iter().filter(|chosen| chosen.balances) {
            let addresses = self.balancer_nodes.entry(chosen.balancer.object.uid.clone()).or_default();
            addresses.extend(&known.node.addresses);
        }
        self.classes.entry(key.clone()).or_insert(class).nodes.insert(known.name.to_owned());
        self.node_class.insert(known.name.to_owned(), key);
    }
}

/// Returns the node's class. Each balancer comes with its backends, including those that are leaving.
fn class_for_node(
    filters: &[&Versions],
    balancers: &[(&Arc<Balancer>, BTreeSet<IpAddr>)],
    bgp_peers: &[Arc<BgpPeer>],
    known: &KnownNode,
    now: i64,
) -> (ClassKey, Class) {
    let mut class = Class::default();
    // The class key is the hash of this text.
    let mut key_text = String::new();
    for (filter, is_former) in filters.iter().filter_map(|versions| versions.for_node(known, now)) {
        let version = if is_former { " former" } else { "" };
        key_text.extend(["filter ", &filter.object.uid, version, "\n"]);
        class.filters.push(filter.clone());
    }
    for (balancer, backends) in balancers {
        let is_selected = balancer.nodes.matches(known.labels);
        let hands_over =
            !is_selected && known.hands_over.is_some_and(|uids| uids.contains(&balancer.object.uid));
        let balances = is_selected || hands_over;
        let has_backend = known.node.addresses.iter().any(|address| backends.contains(address));
        if balances || has_backend {
            key_text.push_str(&format!("balancer {} {balances}\n", balancer.object.uid));
            if hands_over {
                key_text.push_str("hands over\n");
            }
            class.balancers.push(ClassBalancer { balancer: Arc::clone(balancer), balances, hands_over });
            class.has_backends |= has_backend;
        }
    }
    if known.is_out_of_service() && !class.balancers.is_empty() {
        key_text.push_str("out of service\n");
        class.is_out_of_service = true;
    }
    for peer in bgp_peers.iter().filter(|peer| peer.nodes.matches(known.labels)) {
        key_text.extend(["peer ", &peer.object.uid, "\n"]);
        let mut peer = peer.clone();
        // A kubelet reports that its node is not Ready before it stops the pods for a shutdown.
        if known.is_out_of_service() {
            key_text.push_str("cordoned\n");
            Arc::make_mut(&mut peer).settings.withdraws_on_exit = true;
        }
        class.bgp_peers.push(peer);
    }
    if let Some(ports) = known.ssh_ports
        && !class.filters.is_empty()
    {
        key_text.extend(ports.iter().map(|port| format!("ssh {port}\n")));
        class.ssh_ports.clone_from(ports);
    }
    if class.has_backends {
        key_text.push_str("backends\n");
    }
    (Hash::of(key_text.as_bytes()).short(), class)
}
