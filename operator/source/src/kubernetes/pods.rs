//! Watches pods for their addresses and their deletions.

use std::collections::BTreeMap;
use std::mem;
use std::net::IpAddr;
use std::time::Duration;

use kube::api::{Api, ObjectMeta};
use kube::runtime::watcher::{Event, watcher};
use kube::{Client, Resource};
use serde::Deserialize;
use sluice_admit::admit_address_pool;
use sluice_index::Desired;
use sluice_policy::{AddressPool, AddressRange};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::endpoints::EndpointWatch;
use super::reflector::{drive, events, never, owner};
use super::short_watches;

/// The owner of each address. `None` until the pods have been listed.
type Owners = Option<BTreeMap<IpAddr, String>>;

/// Watches pods once there is a pool. It forgets those without an address in a pool as soon as it has read them.
pub struct PodWatch {
    client: Client,
    endpoints: EndpointWatch,
    changed: mpsc::Sender<()>,
    /// The pools' ranges. None is ever removed, because an earlier version of a pool may still be active.
    ranges: Vec<AddressRange>,
    owners: watch::Receiver<Owners>,
    task: JoinSet<()>,
}

impl PodWatch {
    pub fn new(client: Client, endpoints: EndpointWatch, changed: mpsc::Sender<()>) -> PodWatch {
        let (_, owners) = watch::channel(Some(BTreeMap::new()));
        PodWatch { client, endpoints, changed, ranges: Vec::new(), owners, task: JoinSet::new() }
    }

    /// Adds the pods' addresses to `desired`. If the pools have new addresses, it first lists the pods again and waits
    /// up to `max_wait` for them.
    pub async fn read(&mut self, desired: &mut Desired, max_wait: Duration) {
        let fleet_pools = desired.fleet.iter().flat_map(|fleet| &fleet.address_pools).map(AddressPool::from);
        let pools = fleet_pools.chain(desired.pools().filter_map(|pool| admit_address_pool(pool).ok()));
        let new: Vec<_> =
            pools.flat_map(|pool| pool.ranges).filter(|range| !self.ranges.contains(range)).collect();
        if !new.is_empty() {
            self.ranges.extend(new);
            self.restart();
            if timeout(max_wait, self.owners.wait_for(Option::is_some)).await.is_err() {
                tracing::warn!(
                    "cannot read pods yet: new load balancers are not checked against their addresses"
                );
            }
        }
        desired.pods.clone_from(&self.owners.borrow());
    }

    fn restart(&mut self) {
        let (sender, owners) = watch::channel(None);
        let mut pods = Pods { ranges: self.ranges.clone(), ..Pods::default() };
        let endpoints = self.endpoints.clone();
        let apply = move |event| {
            if let Some(pod) = deleted_pod(&event) {
                endpoints.note_deletion(&pod.metadata);
            }
            let changed = pods.apply(event);
            if changed {
                sender.send_replace(Some(pods.owners()));
            }
            changed
        };
        let api = Api::all(self.client.clone());
        let stream = events(move || watcher(api.clone(), short_watches()), never());
        self.owners = owners;
        // Dropping the old set aborts the previous watch.
        self.task = JoinSet::new();
        self.task.spawn(drive(stream, apply, self.changed.clone()));
    }
}

/// Returns the event's pod if it is terminating or gone.
fn deleted_pod(event: &Event<Pod>) -> Option<&Pod> {
    match event {
        Event::Apply(pod) | Event::InitApply(pod) => pod.metadata.deletion_timestamp.is_some().then_some(pod),
        Event::Delete(pod) => Some(pod),
        Event::Init | Event::InitDone => None,
    }
}

/// The fields of a pod that are decoded.
#[derive(Clone, Debug, Deserialize, Resource)]
#[resource(inherit = k8s_openapi::api::core::v1::Pod)]
struct Pod {
    metadata: ObjectMeta,
    #[serde(default)]
    spec: Spec,
    #[serde(default)]
    status: Status,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Spec {
    host_network: bool,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
struct Status {
    phase: String,
    #[serde(rename = "podIPs")]
    pod_ips: Vec<PodIp>,
}

#[derive(Clone, Debug, Deserialize)]
struct PodIp {
    ip: String,
}

impl Pod {
    /// Returns the addresses that belong to the pod. A finished pod's status still shows an address that may have been reassigned.
    /// A pod in the host network shows its node's address.
    fn addresses(&self) -> impl Iterator<Item = IpAddr> {
        let owns_addresses =
            !self.spec.host_network && !matches!(self.status.phase.as_str(), "Succeeded" | "Failed");
        let entries = if owns_addresses { self.status.pod_ips.as_slice() } else { &[] };
        entries.iter().filter_map(|entry| entry.ip.parse().ok())
    }
}

/// The pods that have an address in a pool. Each takes about 200 bytes.
#[derive(Default)]
struct Pods {
    ranges: Vec<AddressRange>,
    /// By the pod's name.
    known: BTreeMap<String, Vec<IpAddr>>,
    /// The pods of the list in progress.
    listing: BTreeMap<String, Vec<IpAddr>>,
    listed: bool,
}

impl Pods {
    /// Returns true if the owner of an address has changed, or the first list is complete.
    fn apply(&mut self, event: Event<Pod>) -> bool {
        match event {
            Event::Init => self.listing.clear(),
            Event::InitApply(pod) => {
                let addresses = self.in_pools(&pod);
                if !addresses.is_empty() {
                    self.listing.insert(owner(&pod), addresses);
                }
            }
            Event::InitDone => {
                let listed = mem::take(&mut self.listing);
                let before = mem::replace(&mut self.known, listed);
                let is_first_list = !self.listed;
                self.listed = true;
                return is_first_list || before != self.known;
            }
            Event::Apply(pod) => {
                let addresses = self.in_pools(&pod);
                let name = owner(&pod);
                if addresses.is_empty() {
                    return self.known.remove(&name).is_some();
                }
                let previous = self.known.insert(name, addresses.clone());
                return previous != Some(addresses);
            }
            Event::Delete(pod) => return self.known.remove(&owner(&pod)).is_some(),
        }
        false
    }

    fn in_pools(&self, pod: &Pod) -> Vec<IpAddr> {
        pod.addresses().filter(|address| self.ranges.iter().any(|range| range.contains(*address))).collect()
    }

    fn owners(&self) -> BTreeMap<IpAddr, String> {
        let mut owners = BTreeMap::new();
        for (name, addresses) in &self.known {
            for address in addresses {
                owners.insert(*address, name.clone());
            }
        }
        owners
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn pod(name: &str, status: Value) -> Pod {
        let pod = json!({
            "metadata": {"namespace": "web", "name": name},
            "spec": {"containers": [{"name": "shop", "image": "shop"}]},
            "status": status,
        });
        serde_json::from_value(pod).expect("a pod")
    }

    fn running(name: &str, address: &str) -> Pod {
        pod(
            name,
            json!({"phase": "Running", "podIP": address, "podIPs": [{"ip": address}, {"ip": "fd00::7"}]}),
        )
    }

    fn listed(pods: impl IntoIterator<Item = Pod>) -> Pods {
        let pool: ipnet::IpNet = "203.0.113.0/24".parse().unwrap();
        let mut found = Pods { ranges: vec![pool.into()], ..Pods::default() };
        assert!(!found.apply(Event::Init));
        for pod in pods {
            assert!(!found.apply(Event::InitApply(pod)), "half a list says nothing");
        }
        assert!(found.apply(Event::InitDone));
        found
    }

    fn names(pods: &Pods) -> Vec<String> {
        pods.owners().iter().map(|(address, owner)| format!("{address} {owner}")).collect()
    }

    #[test]
    fn a_running_pod_has_its_addresses_of_the_pools() {
        let pods = listed([running("shop", "203.0.113.7"), running("db", "10.0.0.7"), pod("new", json!({}))]);
        assert_eq!(names(&pods), ["203.0.113.7 Pod web/shop"]);
        assert_eq!(pods.known.len(), 1, "nothing is kept of the others");
    }

    #[test]
    fn a_pod_that_has_ended_or_is_in_its_nodes_network_has_none() {
        let ended = |name, phase| pod(name, json!({"phase": phase, "podIPs": [{"ip": "203.0.113.7"}]}));
        let mut host = running("host", "203.0.113.8");
        host.spec.host_network = true;
        assert!(names(&listed([ended("a", "Succeeded"), ended("b", "Failed"), host])).is_empty());
    }

    #[test]
    fn only_a_change_of_owners_is_signaled() {
        let mut pods = listed([running("shop", "203.0.113.7")]);
        for other in [running("db", "10.0.0.7"), running("shop", "203.0.113.7")] {
            assert!(!pods.apply(Event::Apply(other)));
        }
        assert!(!pods.apply(Event::Delete(running("db", "10.0.0.7"))));
        assert!(pods.apply(Event::Apply(running("shop", "203.0.113.9"))), "recreated with its name");
        assert_eq!(names(&pods), ["203.0.113.9 Pod web/shop"]);
        assert!(pods.apply(Event::Delete(running("shop", "203.0.113.9"))));
        assert!(names(&pods).is_empty());
    }

    #[test]
    fn a_relist_replaces_all_pods_when_it_completes() {
        let mut pods = listed([running("gone", "203.0.113.7"), running("stays", "203.0.113.8")]);
        pods.apply(Event::Init);
        pods.apply(Event::InitApply(running("stays", "203.0.113.8")));
        assert_eq!(names(&pods).len(), 2, "what was there stays until the list has ended");
        assert!(pods.apply(Event::InitDone));
        assert_eq!(names(&pods), ["203.0.113.8 Pod web/stays"]);
        pods.apply(Event::Init);
        pods.apply(Event::InitApply(running("stays", "203.0.113.8")));
        assert!(!pods.apply(Event::InitDone), "the same list again changes nothing");
    }
}
