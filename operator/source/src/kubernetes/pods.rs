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
    /// It only grows, because an earlier version of a pool may still be active.
    ranges: Vec<AddressRange>,
    owners: watch::Receiver<Owners>,
    task: JoinSet<()>,
}

impl PodWatch {
    pub fn new(client: Client, endpoints: EndpointWatch, changed: mpsc::Sender<()>) -> PodWatch {
        let owners = watch::channel(Some(BTreeMap::new())).1;
        PodWatch { client, endpoints, changed, ranges: Vec::new(), owners, task: JoinSet::new() }
    }

    /// If the pools have new addresses, it first lists the pods again and waits up to `patience` for them.
    pub async fn read(&mut self, desired: &mut Desired, patience: Duration) {
        let of_fleet = desired.fleet.iter().flat_map(|fleet| &fleet.address_pools).map(AddressPool::from);
        let pools = of_fleet.chain(desired.pools().filter_map(|pool| admit_address_pool(pool).ok()));
        let new: Vec<_> =
            pools.flat_map(|pool| pool.ranges).filter(|range| !self.ranges.contains(range)).collect();
        if !new.is_empty() {
            self.ranges.extend(new);
            self.restart();
            if timeout(patience, self.owners.wait_for(Option::is_some)).await.is_err() {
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
        let take = move |event| {
            if let Some(pod) = deleted_pod(&event) {
                endpoints.note_deletion(&pod.metadata);
            }
            let changed = pods.take(event);
            if changed {
                sender.send_replace(Some(pods.owners()));
            }
            changed
        };
        let api = Api::all(self.client.clone());
        let stream = events(move || watcher(api.clone(), short_watches()), never());
        (self.owners, self.task) = (owners, JoinSet::new());
        self.task.spawn(drive(stream, take, self.changed.clone()));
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
    /// A pod that has ended keeps its address in its status although another may have it by now, and one in the node's
    /// network has the node's.
    fn addresses(&self) -> impl Iterator<Item = IpAddr> {
        let has_own =
            !self.spec.host_network && !matches!(self.status.phase.as_str(), "Succeeded" | "Failed");
        self.status.pod_ips.iter().filter(move |_| has_own).filter_map(|entry| entry.ip.parse().ok())
    }
}

/// About 200 bytes for a pod with an address of a pool; none for any other.
#[derive(Default)]
struct Pods {
    ranges: Vec<AddressRange>,
    /// By the pod's name.
    known: BTreeMap<String, Vec<IpAddr>>,
    /// What a list that has not ended has named so far.
    listing: BTreeMap<String, Vec<IpAddr>>,
    listed: bool,
}

impl Pods {
    /// True if an address of a pool has another owner now, or all are known for the first time.
    fn take(&mut self, event: Event<Pod>) -> bool {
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
                return !mem::replace(&mut self.listed, true) || before != self.known;
            }
            Event::Apply(pod) => {
                let addresses = self.in_pools(&pod);
                let name = owner(&pod);
                if addresses.is_empty() {
                    return self.known.remove(&name).is_some();
                }
                return self.known.insert(name, addresses.clone()) != Some(addresses);
            }
            Event::Delete(pod) => return self.known.remove(&owner(&pod)).is_some(),
        }
        false
    }

    fn in_pools(&self, pod: &Pod) -> Vec<IpAddr> {
        pod.addresses().filter(|address| self.ranges.iter().any(|range| range.contains(*address))).collect()
    }

    fn owners(&self) -> BTreeMap<IpAddr, String> {
        let all =
            self.known.iter().flat_map(|(name, all)| all.iter().map(|address| (*address, name.clone())));
        all.collect()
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
        assert!(!found.take(Event::Init));
        for pod in pods {
            assert!(!found.take(Event::InitApply(pod)), "half a list says nothing");
        }
        assert!(found.take(Event::InitDone));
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
    fn only_a_change_of_owners_goes_further() {
        let mut pods = listed([running("shop", "203.0.113.7")]);
        for other in [running("db", "10.0.0.7"), running("shop", "203.0.113.7")] {
            assert!(!pods.take(Event::Apply(other)));
        }
        assert!(!pods.take(Event::Delete(running("db", "10.0.0.7"))));
        assert!(pods.take(Event::Apply(running("shop", "203.0.113.9"))), "made anew under its name");
        assert_eq!(names(&pods), ["203.0.113.9 Pod web/shop"]);
        assert!(pods.take(Event::Delete(running("shop", "203.0.113.9"))));
        assert!(names(&pods).is_empty());
    }

    #[test]
    fn a_list_that_is_begun_anew_replaces_all_at_its_end() {
        let mut pods = listed([running("gone", "203.0.113.7"), running("stays", "203.0.113.8")]);
        pods.take(Event::Init);
        pods.take(Event::InitApply(running("stays", "203.0.113.8")));
        assert_eq!(names(&pods).len(), 2, "what was there stays until the list has ended");
        assert!(pods.take(Event::InitDone));
        assert_eq!(names(&pods), ["203.0.113.8 Pod web/stays"]);
        pods.take(Event::Init);
        pods.take(Event::InitApply(running("stays", "203.0.113.8")));
        assert!(!pods.take(Event::InitDone), "the same list again changes nothing");
    }
}
