//! Watches the Kubernetes API with one reflector per kind, and publishes the whole desired state after every change.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::FutureExt;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube::api::Api;
use kube::runtime::reflector::Store;
use kube::{Client, ResourceExt};
use sluice_crds::{ConfigMapList, Kind};
use sluice_index::{CniSettings, Desired, NodeObject, Object};
use sluice_plan::{ControlEndpoint, Fleet};
use sluice_policy::ListRef;
use sluice_sets::ListState;
use tokio::sync::{mpsc, watch};
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};

pub use self::client::{short_watches, watching_client};
use self::config_maps::ConfigMaps;
use crate::debounce::debounce;
use crate::reading::Reading;
use reflector::{ListProgress, reflect, reflect_with_relist};
pub use reflector::{events, never};

mod api_error;
mod approvals;
mod client;
pub mod cni;
pub(crate) mod config_maps;
mod endpoints;
mod namespaces;
mod nodes;
mod objects;
mod pods;
mod probe;
mod reflector;
mod services;

/// Changes that follow each other within this time are published together.
const QUIET_PERIOD: Duration = Duration::from_millis(10);
/// The delay between a change of endpoints and its publication. It limits the rate of publications during a rollout.
const ENDPOINT_DELAY: Duration = Duration::from_millis(5);
/// Each publication costs the leader and the nodes time for every Service. A series of changes is therefore published in batches,
/// at this interval for each Service and at least once per [`MAX_BATCH_TIME`].
const BATCH_TIME_PER_SERVICE: Duration = Duration::from_micros(500);
const MAX_BATCH_TIME: Duration = Duration::from_secs(1);
/// Selects the EndpointSlices of the API server.
const API_SERVER_SELECTOR: &str = "kubernetes.io/service-name=kubernetes";
/// Limits the wait for endpoints, Services and pods. RBAC may hide them, and everything else works without them.
const OPTIONAL_LIST_TIMEOUT: Duration = Duration::from_secs(5);

use approvals::Approvals;
use endpoints::EndpointWatch;
use namespaces::NamespaceWatch;
use nodes::Node;
use objects::{ObjectCache, ObjectStore};
use pods::PodWatch;
use services::ServiceWatch;

struct Stores {
    /// One for each kind that users write.
    objects: Vec<Box<dyn ObjectStore>>,
    approvals: Approvals,
    nodes: Store<Node>,
    /// The API server's endpoints.
    endpoints: Store<EndpointSlice>,
    services: ServiceWatch,
    namespaces: NamespaceWatch,
    pods: PodWatch,
    cni: watch::Receiver<CniSettings>,
    probe_failure: watch::Receiver<Option<String>>,
    /// The list progress of each kind of policy, and that of the nodes, whose labels the policies select.
    listed: Vec<Arc<ListProgress>>,
}

/// The settings that do not come from the API server.
#[derive(Clone, Debug, Default)]
pub struct StaticConfig {
    pub fleet: Fleet,
    /// Labels of the nodes that are meant to run an agent, if that is known.
    pub agents_on: Option<BTreeMap<String, String>>,
}

/// Watches the API with a [`watching_client`] until the receiver is dropped. The published state is `synced` once every kind has
/// been listed. Each new number in `relist` requests a relist of the policies, nodes, Services and endpoints.
pub fn watch_cluster(
    client: Client,
    config: StaticConfig,
    relist: &watch::Receiver<u64>,
) -> watch::Receiver<Arc<Desired>> {
    let (changed, changes) = mpsc::channel(1);

    let watches = Kind::ALL.iter().filter_map(|kind| objects::watch(*kind, &client, &changed, relist));
    let (objects, mut listed): (Vec<_>, Vec<_>) = watches.unzip();
    let (nodes, nodes_listed) =
        reflect_with_relist(Api::all(client.clone()), short_watches(), changed.clone(), relist.clone());
    listed.push(nodes_listed);
    let (endpoints_changed, endpoint_changes) = mpsc::channel(1);
    let endpoints = EndpointWatch::new(endpoints_changed);
    let services = ServiceWatch::start(client.clone(), endpoints.clone(), changed.clone(), relist.clone());
    let stores = Stores {
        objects,
        approvals: Approvals::watch(client.clone(), changed.clone()),
        nodes,
        listed,
        endpoints: reflect(
            Api::namespaced(client.clone(), "default"),
            short_watches().labels(API_SERVER_SELECTOR),
            changed.clone(),
        ),
        services,
        namespaces: NamespaceWatch::start(client.clone(), changed.clone(), relist.clone()),
        pods: PodWatch::new(client.clone(), endpoints, changed.clone()),
        probe_failure: probe::start(client.clone(), changed.clone()),
        cni: cni::poll(client.clone(), changed.clone()),
    };
    let config_maps = ConfigMaps::new(client, changed, relist.clone());
    let (sender, receiver) = watch::channel(Arc::new(Desired::default()));
    tokio::spawn(publish(stores, config_maps, config, changes, endpoint_changes, sender));
    receiver
}

/// Everything from which a [`Desired`] is built.
struct Reader {
    stores: Stores,
    config_maps: ConfigMaps,
    config: StaticConfig,
    cache: ObjectCache,
}

impl Reader {
    /// Reads on a blocking thread. A large list takes seconds to parse, and raft heartbeats share the runtime.
    async fn read(mut self) -> Option<(Reader, Desired)> {
        let read = spawn_blocking(move || {
            let mut desired = self.stores.desired(&self.config, &mut self.cache);
            desired.listed = desired.listed.min(self.config_maps.listed());
            desired.lists = lists(&desired, &mut self.config_maps);
            (self, desired)
        });
        let (mut reader, mut desired) = read.await.ok()?;
        reader.stores.pods.read(&mut desired, OPTIONAL_LIST_TIMEOUT).await;
        Some((reader, desired))
    }
}

async fn publish(
    stores: Stores,
    config_maps: ConfigMaps,
    config: StaticConfig,
    mut changes: mpsc::Receiver<()>,
    mut endpoint_changes: mpsc::Receiver<()>,
    sender: watch::Sender<Arc<Desired>>,
) {
    if !wait_for_first_lists(&stores, &mut changes, &sender).await {
        return;
    }
    stores.wait_for_optional_lists().await;

    let mut reader = Reader { stores, config_maps, config, cache: ObjectCache::default() };
    while let Some((next, desired)) = reader.read().await {
        reader = next;
        let next_batch = sleep(MAX_BATCH_TIME.min(BATCH_TIME_PER_SERVICE * desired.endpoints.len() as u32));
        sender.send_if_modified(|current| {
            let changed = **current != desired;
            if changed {
                *current = Arc::new(desired);
            }
            changed
        });
        let settled = async {
            changes.recv().await?;
            debounce(&mut changes, QUIET_PERIOD).await;
            next_batch.await;
            // The next read covers any change that has arrived meanwhile.
            let _ = changes.try_recv();
            Some(())
        };
        tokio::select! {
            () = sender.closed() => return,
            outcome = settled => if outcome.is_none() { return },
            // Endpoints do not wait for other changes to settle: a node without ready pods must stop getting connections.
            Some(()) = endpoint_changes.recv() => sleep(ENDPOINT_DELAY).await,
        }
    }
}

/// Waits until the policies and the nodes have been listed, and publishes API errors meanwhile. Returns false if a watch has ended.
async fn wait_for_first_lists(
    stores: &Stores,
    changes: &mut mpsc::Receiver<()>,
    sender: &watch::Sender<Arc<Desired>>,
) -> bool {
    let ready = async {
        for store in &stores.objects {
            store.ready().await?;
        }
        stores.nodes.wait_until_ready().await
    };
    let report_errors = async {
        while changes.recv().await.is_some() {
            let api_error = stores.api_error();
            if sender.borrow().api_error != api_error {
                sender.send_replace(Arc::new(Desired { api_error, ..Desired::default() }));
            }
        }
    };
    tokio::select! {
        ready = ready => ready.is_ok(),
        () = report_errors => false,
    }
}

impl StaticConfig {
    /// Makes the API servers control endpoints, so that no filter drops their replies to the kubelets and the operator.
    fn fleet(&self, api_servers: &[ControlEndpoint]) -> Fleet {
        let mut fleet = self.fleet.clone();
        fleet.failsafe.control_endpoints.extend_from_slice(api_servers);
        fleet.failsafe.control_endpoints.sort_unstable();
        fleet.failsafe.control_endpoints.dedup();
        fleet
    }

    fn node(&self, node: &Node, api_servers: &[ControlEndpoint]) -> NodeObject {
        let addresses = node.addresses();
        let labels = node.labels();
        let is_selected = |selector: &BTreeMap<String, String>| {
            selector.iter().all(|(key, value)| labels.get(key) == Some(value))
        };
        NodeObject {
            since: node.creation_timestamp().map_or(0, |created| created.0.as_millisecond()),
            runs_agent: self.agents_on.as_ref().map(is_selected),
            labels: labels.clone(),
            api_ports: api_servers
                .iter()
                .filter(|server| addresses.contains(&server.address))
                .map(|server| server.port)
                .collect(),
            join_ports: node.join_ports(),
            addresses,
            internal_address: node.internal_address(),
            pod_ranges: node.pod_ranges(),
            provider_id: node.provider_id(),
            is_cordoned: node.is_cordoned(),
            is_unready: node.is_unready(),
            lacks_pod_network: node.lacks_pod_network(),
        }
    }
}

impl Stores {
    fn api_error(&self) -> Option<String> {
        self.listed
            .iter()
            .find_map(|kind| kind.failure.borrow().clone())
            .or_else(|| self.probe_failure.borrow().clone())
    }

    async fn wait_for_optional_lists(&self) {
        let mut cni = self.cni.clone();
        let (services, endpoints, _) = tokio::join!(
            timeout(OPTIONAL_LIST_TIMEOUT, self.services.store.wait_until_ready()),
            timeout(OPTIONAL_LIST_TIMEOUT, self.endpoints.wait_until_ready()),
            timeout(OPTIONAL_LIST_TIMEOUT, cni.changed()),
        );
        if services.is_err() {
            tracing::warn!(
                "cannot read Services yet: new load balancers are not checked against their addresses"
            );
        }
        if endpoints.is_err() {
            tracing::warn!("cannot read the API server's endpoints: the failsafe keeps the last known ones");
        }
    }

    fn desired(&self, config: &StaticConfig, cache: &mut ObjectCache) -> Desired {
        // Read the relist number before the objects, so that they are at least as new as that relist.
        let listed = self
            .listed
            .iter()
            .map(|kind| kind.relist_request.load(Ordering::Acquire))
            .min()
            .unwrap_or_default();
        let outages = self.listed.iter().map(|kind| kind.errors.load(Ordering::Acquire)).sum();
        let api_servers = self.api_servers();
        let fleet = Some(config.fleet(&api_servers));
        let mut desired = Desired { synced: true, fleet, listed, outages, ..Desired::default() };
        let mut next_cache = ObjectCache::default();
        for store in &self.objects {
            store.read(cache, &mut next_cache, &mut desired);
        }
        desired.api_error = self.api_error();
        self.approvals.read(&mut desired);
        desired.cni = self.cni.borrow().clone();
        desired.nodes = Some(
            self.nodes
                .state()
                .iter()
                .map(|node| (node.name_any(), config.node(node, &api_servers)))
                .collect(),
        );
        *cache = next_cache;
        self.services.read(&mut desired);
        desired.endpoints_unread = api_servers.is_empty();
        self.namespaces.read(&mut desired);
        desired
    }

    fn api_servers(&self) -> Vec<ControlEndpoint> {
        let mut servers = BTreeSet::new();
        for slice in self.endpoints.state() {
            let ports: Vec<u16> =
                slice.ports.iter().flatten().filter_map(|port| port.port?.try_into().ok()).collect();
            let addresses = slice.endpoints.iter().flat_map(|endpoint| &endpoint.addresses);
            for address in addresses.filter_map(|address| address.parse().ok()) {
                servers.extend(ports.iter().map(|port| ControlEndpoint { address, port: *port }));
            }
        }
        servers.into_iter().collect()
    }
}

/// Whether a store has been filled by now.
fn is_read<E>(ready: impl Future<Output = Result<(), E>>) -> bool {
    ready.now_or_never().is_some_and(|ready| ready.is_ok())
}

/// Returns the state of each ConfigMap and file that a set refers to.
fn lists(desired: &Desired, config_maps: &mut ConfigMaps) -> BTreeMap<ListRef, ListState> {
    let sets = desired.objects.values().filter_map(|object| match object.as_ref() {
        Object::Set(set) => Some(&set.spec),
        Object::Filter(_)
        | Object::Balancer(_)
        | Object::Protection(_)
        | Object::BgpPeer(_)
        | Object::AddressPool(_) => None,
    });
    let mut wanted = BTreeSet::<(ConfigMapList, Reading)>::new();
    let mut files = BTreeMap::new();
    for set in sets {
        let reading = Reading::of(set);
        wanted.extend(set.config_maps.iter().map(|list| (list.clone(), reading.clone())));
        let fault =
            "files are not available in a cluster: put the list into a ConfigMap and add it to configMaps";
        let state = ListState { fault: Some(fault.to_owned()), ..ListState::default() };
        files.extend(
            set.files.iter().map(|file| (reading.key(ListRef::File(file.to_string())), state.clone())),
        );
    }
    let mut lists = config_maps.states(&wanted);
    lists.extend(files);
    lists
}
