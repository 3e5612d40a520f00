//! Watches the kinds that users write and converts their objects for the index.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::sync::Arc;

use futures::FutureExt;
use futures::future::BoxFuture;
use kube::core::DeserializeGuard;
use kube::runtime::reflector::Store;
use kube::runtime::reflector::store::WriterDropped;
use kube::{Api, Client, Resource};
use serde::de::DeserializeOwned;
use sluice_crds::{Kind, with_applied_empty_fields, with_applied_empty_selection};
use sluice_index::{Desired, Object, ObjectKey, SourceError};
use tokio::sync::{mpsc, watch};

use super::client::short_watches;
use super::reflector::{ListProgress, reflect_with_relist};

/// Converted objects with their resource versions, so that an unchanged object keeps its `Arc`.
#[derive(Default)]
pub struct ObjectCache(BTreeMap<ObjectKey, (String, Arc<Object>)>);

/// The cached objects of one kind.
pub trait ObjectStore: Send + Sync {
    /// Completes after the first list.
    fn ready(&self) -> BoxFuture<'_, Result<(), WriterDropped>>;
    /// Adds every object to `desired` and to `next`.
    fn read(&self, cache: &ObjectCache, next: &mut ObjectCache, desired: &mut Desired);
}

type Watch = (Box<dyn ObjectStore>, Arc<ListProgress>);

/// Starts the watch of a kind. Returns `None` for kinds that the operator writes itself.
pub fn watch(
    kind: Kind,
    client: &Client,
    changed: &mpsc::Sender<()>,
    relist: &watch::Receiver<u64>,
) -> Option<Watch> {
    let client = client.clone();
    let changed = changed.clone();
    let relist = relist.clone();
    match kind {
        Kind::XdpFilter => {
            let wrap = |filter| Object::Filter(with_applied_empty_fields(filter));
            Some(start(kind, wrap, client, changed, relist))
        }
        Kind::XdpLoadBalancer => Some(start(kind, Object::Balancer, client, changed, relist)),
        Kind::XdpAddressSet => {
            let wrap = |set| Object::Set(with_applied_empty_selection(set));
            Some(start(kind, wrap, client, changed, relist))
        }
        Kind::XdpProtection => Some(start(kind, Object::Protection, client, changed, relist)),
        Kind::XdpBgpPeer => Some(start(kind, Object::BgpPeer, client, changed, relist)),
        Kind::XdpAddressPool => Some(start(kind, Object::AddressPool, client, changed, relist)),
        Kind::XdpMitigation | Kind::XdpNode => None,
    }
}

fn start<K>(
    kind: Kind,
    wrap: fn(K) -> Object,
    client: Client,
    changed: mpsc::Sender<()>,
    relist: watch::Receiver<u64>,
) -> Watch
where
    K: Resource<DynamicType = ()> + Clone + Debug + DeserializeOwned + Send + Sync + 'static,
{
    let (store, listed) = reflect_with_relist(Api::all(client), short_watches(), changed, relist);
    (Box::new(TypedStore { kind, wrap, store }), listed)
}

struct TypedStore<K: Resource<DynamicType = ()> + 'static> {
    kind: Kind,
    wrap: fn(K) -> Object,
    store: Store<DeserializeGuard<K>>,
}

impl<K: Resource<DynamicType = ()> + Clone + Send + Sync + 'static> ObjectStore for TypedStore<K> {
    fn ready(&self) -> BoxFuture<'_, Result<(), WriterDropped>> {
        self.store.wait_until_ready().boxed()
    }

    /// An object that cannot be deserialized keeps its last readable version.
    fn read(&self, cache: &ObjectCache, next: &mut ObjectCache, desired: &mut Desired) {
        for stored in self.store.state() {
            let meta = stored.meta();
            let namespace = meta.namespace.as_deref().unwrap_or_default();
            let name = meta.name.as_deref().unwrap_or_default();
            let key = ObjectKey::new(self.kind, namespace, name);
            let version = meta.resource_version.clone().unwrap_or_default();
            let (version, object) = match (&stored.0, cache.0.get(&key)) {
                (Ok(_), Some((cached_version, object))) if *cached_version == version => {
                    (version, object.clone())
                }
                (Ok(object), _) => (version, Arc::new((self.wrap)(object.clone()))),
                (Err(invalid), cached) => {
                    let message =
                        format!("cannot be read by this version of the operator: {}", invalid.error);
                    desired.problems.push(SourceError { place: key.to_string(), message });
                    let Some(cached) = cached else {
                        desired.unread.insert(key);
                        continue;
                    };
                    cached.clone()
                }
            };
            next.0.insert(key.clone(), (version, object.clone()));
            desired.objects.insert(key, object);
        }
    }
}
