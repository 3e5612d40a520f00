//! Chooses where the block list is stored: in the cluster, or in the policy directory.

use serde_json::Value;
use sluice_crds::{XdpAddressSet, XdpLoadBalancer};

use super::cluster::ClusterStore;
use super::directory::DirectoryStore;
use super::entries::{Editor, Outcome};
use super::objects::NAME;
use crate::args::{BlockPlace, Connection};
use crate::connect::{cluster_client, is_cluster};

pub enum Store {
    Cluster(Box<ClusterStore>),
    Directory(DirectoryStore),
}

impl Store {
    pub async fn open(connection: &Connection, place: &BlockPlace) -> anyhow::Result<Store> {
        Ok(match &place.policies {
            Some(path) => Store::Directory(DirectoryStore::at(path.clone())?),
            None if is_cluster(connection) => {
                Store::Cluster(Box::new(ClusterStore::new(cluster_client(connection).await?)))
            }
            None => Store::Directory(DirectoryStore::of_local_operator(connection)?),
        })
    }

    pub async fn read(&self, set: &str) -> anyhow::Result<Option<XdpAddressSet>> {
        match self {
            Store::Cluster(store) => store.read(set).await,
            Store::Directory(store) => store.read(set),
        }
    }

    /// Applies an edit to one set atomically, so that concurrent callers lose none of each other's changes.
    pub async fn edit(&self, set: &str, editor: Editor<'_>) -> anyhow::Result<Outcome> {
        match self {
            Store::Cluster(store) => store.edit(set, editor).await,
            Store::Directory(store) => store.edit(set, editor),
        }
    }

    /// Creates the set if it is missing, and adds `others` to the sets that it includes.
    pub async fn include(&self, set: &str, others: &[String]) -> anyhow::Result<()> {
        match self {
            Store::Cluster(store) => store.include(set, others).await,
            Store::Directory(store) => store.include(set, others),
        }
    }

    /// Returns the load balancers that the user can read.
    pub async fn balancers(&self) -> Vec<XdpLoadBalancer> {
        match self {
            Store::Cluster(store) => store.balancers().await,
            Store::Directory(store) => store.balancers(),
        }
    }

    pub async fn has_set(&self) -> anyhow::Result<bool> {
        self.exists(NAME).await
    }

    /// Does not read the set's entries.
    pub async fn exists(&self, set: &str) -> anyhow::Result<bool> {
        match self {
            Store::Cluster(store) => store.exists(set).await,
            Store::Directory(store) => Ok(store.exists(set)),
        }
    }

    pub async fn has_filter(&self) -> anyhow::Result<bool> {
        match self {
            Store::Cluster(store) => store.has_filter().await,
            Store::Directory(store) => Ok(store.has_filter()),
        }
    }

    /// Does nothing if another caller has created the filter meanwhile.
    pub async fn create_filter(&self, filter: Value) -> anyhow::Result<()> {
        match self {
            Store::Cluster(store) => store.create_filter(filter).await,
            Store::Directory(store) => store.create_filter(&filter),
        }
    }
}
