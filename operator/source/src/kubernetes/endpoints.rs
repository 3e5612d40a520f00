//! Watches EndpointSlices and sums up the endpoints of each Service on each node.

mod slice;

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use kube::api::{Api, ObjectMeta};
use kube::runtime::watcher::{Event, watcher};
use kube::{Client, ResourceExt};
use sluice_index::{Endpoints, ServiceKey};
use tokio::sync::{mpsc, watch};

use super::reflector::{drive, events};
use super::short_watches;
use slice::{Slice, Summary};

/// kube-proxy ignores headless Services.
const SELECTOR: &str = "kubernetes.io/service-name,!service.kubernetes.io/headless";

#[derive(Clone)]
pub struct EndpointWatch {
    slices: Arc<Mutex<Slices>>,
    changed: mpsc::Sender<()>,
}

impl EndpointWatch {
    /// Signals `changed` only for the Services that the last [`EndpointWatch::read`] asked for.
    pub fn new(changed: mpsc::Sender<()>) -> EndpointWatch {
        EndpointWatch { slices: Arc::default(), changed }
    }

    pub fn start(self, client: Client, relist: watch::Receiver<u64>) -> EndpointWatch {
        let api = Api::<Slice>::all(client);
        let slices = self.slices.clone();
        let request = relist.clone();
        let stream = events(move || watcher(api.clone(), short_watches().labels(SELECTOR)), relist);
        let apply = move |event| lock(&slices).apply(event, *request.borrow());
        tokio::spawn(drive(stream, apply, self.changed.clone()));
        self
    }

    /// Counts a deleted pod as terminating before its EndpointSlices say so.
    ///
    /// After an API server outage, the EndpointSlice controller may still be backing off when the kubelet stops the pod.
    pub fn note_deletion(&self, pod: &ObjectMeta) {
        let (Some(namespace), Some(uid)) = (&pod.namespace, &pod.uid) else { return };
        let has_changed = lock(&self.slices).note_deletion(namespace, uid);
        if has_changed {
            let _ = self.changed.try_send(());
        }
    }

    /// Returns the endpoints of each Service, or nothing until a list has followed the relist request `listed`.
    pub fn read(&self, services: BTreeSet<ServiceKey>, listed: u64) -> BTreeMap<ServiceKey, Endpoints> {
        lock(&self.slices).read(services, listed)
    }
}

fn lock(slices: &Mutex<Slices>) -> MutexGuard<'_, Slices> {
    slices.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Summaries by namespace and by the slice's name.
type Summaries = BTreeMap<String, BTreeMap<String, Summary>>;

#[derive(Default)]
struct Slices {
    known: Summaries,
    /// The list in progress.
    listing: Summaries,
    /// The relist request that `listing` follows.
    listing_request: u64,
    /// The relist request that `known` follows.
    listed: Option<u64>,
    wanted: BTreeSet<ServiceKey>,
}

impl Slices {
    /// Returns true if the endpoints of a wanted Service may have changed.
    fn apply(&mut self, event: Event<Slice>, request: u64) -> bool {
        let (slice, summary) = match &event {
            Event::Init => {
                self.listing = Summaries::new();
                self.listing_request = request;
                return false;
            }
            Event::InitApply(slice) => {
                let summary = self.summary(slice);
                replace(&mut self.listing, slice, summary);
                return false;
            }
            Event::InitDone => {
                self.known = mem::take(&mut self.listing);
                self.listed = Some(self.listing_request);
                return !self.wanted.is_empty();
            }
            Event::Apply(slice) => (slice, self.summary(slice)),
            Event::Delete(slice) => (slice, None),
        };
        let previous = replace(&mut self.known, slice, summary.clone());
        let namespace = slice.namespace().unwrap_or_default();
        let is_wanted =
            |summary: &Summary| self.wanted.contains(&ServiceKey::new(&namespace, &summary.service));
        previous.as_ref().map(Summary::counts) != summary.as_ref().map(Summary::counts)
            && previous.iter().chain(&summary).any(is_wanted)
    }

    fn summary(&self, slice: &Slice) -> Option<Summary> {
        let in_namespace = self.known.get(&slice.namespace().unwrap_or_default());
        slice.summary(in_namespace.and_then(|slices| slices.get(&slice.name_any())))
    }

    /// Returns true if the pod was a ready endpoint of a wanted Service.
    fn note_deletion(&mut self, namespace: &str, uid: &str) -> bool {
        let in_namespace = [&mut self.known, &mut self.listing].map(|summaries| summaries.get_mut(namespace));
        let mut has_changed = false;
        for slice in in_namespace.into_iter().flatten().flat_map(BTreeMap::values_mut) {
            let was_ready = slice.note_deletion(uid);
            if was_ready && self.wanted.contains(&ServiceKey::new(namespace, &slice.service)) {
                has_changed = true;
            }
        }
        has_changed
    }

    fn read(&mut self, wanted: BTreeSet<ServiceKey>, listed: u64) -> BTreeMap<ServiceKey, Endpoints> {
        self.wanted = wanted;
        let is_fresh = self.listed.is_some_and(|completed| completed >= listed);
        if !is_fresh {
            return BTreeMap::new();
        }
        let mut by_service = BTreeMap::<(&str, &str), Vec<&Summary>>::new();
        for (namespace, slices) in &self.known {
            for slice in slices.values() {
                by_service.entry((namespace, &slice.service)).or_default().push(slice);
            }
        }
        let endpoints = |key: &ServiceKey| {
            Slices::endpoints(by_service.get(&(&key.namespace, &key.name)).map_or(&[], Vec::as_slice))
        };
        self.wanted.iter().map(|key| (key.clone(), endpoints(key))).collect()
    }

    /// Sums a Service's slices by node. A dual-stack pod is in one slice of each family, so a node gets the larger of its two counts.
    fn endpoints(slices: &[&Summary]) -> Endpoints {
        let mut ipv4 = Endpoints::new();
        let mut ipv6 = Endpoints::new();
        for slice in slices {
            let family = if slice.is_ipv6 { &mut ipv6 } else { &mut ipv4 };
            for (node, counts) in &slice.nodes {
                let sum = family.entry(node.clone()).or_default();
                sum.ready += counts.ready;
                sum.terminating += counts.terminating;
            }
        }

        let mut nodes = ipv4;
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
