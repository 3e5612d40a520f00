//! Watches EndpointSlices and keeps only the number of endpoints on each node.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use kube::api::{Api, ObjectMeta};
use kube::runtime::watcher::{Event, watcher};
use kube::{Client, Resource, ResourceExt};
use serde::Deserialize;
use sluice_index::{Endpoints, ServiceKey};
use tokio::sync::{mpsc, watch};

use super::reflector::{drive, events};
use super::short_watches;

const SERVICE_LABEL: &str = "kubernetes.io/service-name";
/// kube-proxy ignores headless Services.
const SELECTOR: &str = "kubernetes.io/service-name,!service.kubernetes.io/headless";

pub struct EndpointWatch(Arc<Mutex<Slices>>);

impl EndpointWatch {
    /// Signals `changed` only for the Services that the last [`EndpointWatch::read`] asked for.
    pub fn start(client: Client, changed: mpsc::Sender<()>, relist: watch::Receiver<u64>) -> EndpointWatch {
        let slices = Arc::<Mutex<Slices>>::default();
        let (api, shared, request) = (Api::<Slice>::all(client), slices.clone(), relist.clone());
        let stream = events(move || watcher(api.clone(), short_watches().labels(SELECTOR)), relist);
        tokio::spawn(drive(stream, move |event| lock(&shared).take(event, *request.borrow()), changed));
        EndpointWatch(slices)
    }

    /// Returns the endpoints of each Service, or nothing until a list has followed the relist request `listed`.
    pub fn read(&self, services: BTreeSet<ServiceKey>, listed: u64) -> BTreeMap<ServiceKey, Endpoints> {
        lock(&self.0).read(services, listed)
    }
}

fn lock(slices: &Mutex<Slices>) -> MutexGuard<'_, Slices> {
    slices.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The fields of an EndpointSlice that are decoded.
#[derive(Clone, Debug, Deserialize, Resource)]
#[resource(inherit = k8s_openapi::api::discovery::v1::EndpointSlice)]
#[serde(rename_all = "camelCase")]
struct Slice {
    metadata: ObjectMeta,
    address_type: String,
    endpoints: Option<Vec<Endpoint>>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Endpoint {
    node_name: Option<String>,
    conditions: Conditions,
}

#[derive(Clone, Debug, Default, Deserialize)]
struct Conditions {
    ready: Option<bool>,
    serving: Option<bool>,
    terminating: Option<bool>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Summary {
    service: String,
    is_ipv6: bool,
    nodes: Endpoints,
}

impl Slice {
    /// Unset conditions have the defaults of the EndpointSlice API.
    fn summary(&self) -> Option<Summary> {
        let service = self.labels().get(SERVICE_LABEL).filter(|_| self.address_type != "FQDN")?.clone();
        let mut nodes = Endpoints::new();
        for Endpoint { node_name, conditions } in self.endpoints.iter().flatten() {
            let counts = nodes.entry(node_name.clone().unwrap_or_default()).or_default();
            if conditions.ready != Some(false) {
                counts.ready += 1;
            } else if conditions.serving != Some(false) && conditions.terminating == Some(true) {
                counts.terminating += 1;
            }
        }
        Some(Summary { service, is_ipv6: self.address_type == "IPv6", nodes })
    }
}

/// Summaries by namespace and by the slice's name.
type Summaries = BTreeMap<String, BTreeMap<String, Summary>>;

#[derive(Default)]
struct Slices {
    known: Summaries,
    /// The list in progress, and the relist request that it follows.
    listing: (Summaries, u64),
    /// The relist request that `known` follows.
    listed: Option<u64>,
    wanted: BTreeSet<ServiceKey>,
}

impl Slices {
    /// Returns true if the endpoints of a wanted Service may have changed.
    fn take(&mut self, event: Event<Slice>, request: u64) -> bool {
        let (slice, summary) = match &event {
            Event::Init => {
                self.listing = (Summaries::new(), request);
                return false;
            }
            Event::InitApply(slice) => {
                replace(&mut self.listing.0, slice, slice.summary());
                return false;
            }
            Event::InitDone => {
                (self.known, self.listed) = (mem::take(&mut self.listing.0), Some(self.listing.1));
                return !self.wanted.is_empty();
            }
            Event::Apply(slice) => (slice, slice.summary()),
            Event::Delete(slice) => (slice, None),
        };
        let previous = replace(&mut self.known, slice, summary.clone());
        let namespace = slice.namespace().unwrap_or_default();
        let is_wanted = |one: &Summary| self.wanted.contains(&ServiceKey::new(&namespace, &one.service));
        previous != summary && previous.iter().chain(&summary).any(is_wanted)
    }

    fn read(&mut self, wanted: BTreeSet<ServiceKey>, listed: u64) -> BTreeMap<ServiceKey, Endpoints> {
        self.wanted = wanted;
        if self.listed < Some(listed) {
            return BTreeMap::new();
        }
        let mut by_service = BTreeMap::<(&str, &str), Vec<&Summary>>::new();
        for (namespace, slices) in &self.known {
            slices
                .values()
                .for_each(|slice| by_service.entry((namespace, &slice.service)).or_default().push(slice));
        }
        let endpoints = |key: &ServiceKey| {
            Slices::endpoints(by_service.get(&(&key.namespace, &key.name)).map_or(&[], Vec::as_slice))
        };
        self.wanted.iter().map(|key| (key.clone(), endpoints(key))).collect()
    }

    /// A dual-stack pod is in one slice of each family, so a node gets the larger of its two counts.
    fn endpoints(slices: &[&Summary]) -> Endpoints {
        let mut families = [Endpoints::new(), Endpoints::new()];
        for slice in slices {
            for (node, counts) in &slice.nodes {
                let sum = families[usize::from(slice.is_ipv6)].entry(node.clone()).or_default();
                sum.ready += counts.ready;
                sum.terminating += counts.terminating;
            }
        }
        let [mut nodes, ipv6] = families;
        for (node, counts) in ipv6 {
            let larger = nodes.entry(node).or_default();
            larger.ready = larger.ready.max(counts.ready);
            larger.terminating = larger.terminating.max(counts.terminating);
        }
        nodes
    }
}

/// Stores or removes a slice's summary, and returns the previous one.
fn replace(summaries: &mut Summaries, slice: &Slice, summary: Option<Summary>) -> Option<Summary> {
    let namespace = slice.namespace().unwrap_or_default();
    let slices = summaries.entry(namespace.clone()).or_default();
    let previous = match summary {
        Some(summary) => slices.insert(slice.name_any(), summary),
        None => slices.remove(&slice.name_any()),
    };
    if slices.is_empty() {
        summaries.remove(&namespace);
    }
    previous
}

#[cfg(test)]
mod tests;
