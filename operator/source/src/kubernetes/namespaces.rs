//! Watches the labels of namespaces, by which address pools select them.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use k8s_openapi::api::core::v1::Namespace;
use kube::runtime::reflector::Store;
use kube::{Api, Client, ResourceExt};
use sluice_admit::admit_address_pool;
use sluice_index::Desired;
use tokio::sync::{mpsc, watch};

use super::reflector::{ListProgress, reflect_with_relist};
use super::short_watches;

pub struct NamespaceWatch {
    store: Store<Namespace>,
    listed: Arc<ListProgress>,
}

impl NamespaceWatch {
    pub fn start(client: Client, changed: mpsc::Sender<()>, relist: watch::Receiver<u64>) -> NamespaceWatch {
        let (store, listed) = reflect_with_relist(Api::all(client), short_watches(), changed, relist);
        NamespaceWatch { store, listed }
    }

    /// Adds the namespaces' labels to `desired` if a pool needs them.
    ///
    /// Namespaces count as unread until they are as fresh as the pools, because old labels could revoke addresses. Every cluster
    /// has namespaces, so an empty store is unread too.
    pub fn read(&self, desired: &mut Desired) {
        // The last valid version of an invalid pool may have selectors.
        let is_needed = desired
            .pools()
            .any(|pool| !pool.spec.namespace_selectors.is_empty() || admit_address_pool(pool).is_err());
        let is_fresh = self.listed.relist_request.load(Ordering::Acquire) >= desired.listed;
        if is_needed && is_fresh && !self.store.is_empty() {
            let namespaces = self.store.state();
            desired.namespaces = Some(
                namespaces
                    .iter()
                    .map(|namespace| (namespace.name_any(), namespace.labels().clone()))
                    .collect(),
            );
        }
    }
}
