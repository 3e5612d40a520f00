//! Chooses where the block list is stored: in the cluster, or in the policy directory.

use serde_json::Value;

use super::cluster::ClusterStore;
use super::directory::DirectoryStore;
use super::entries::{Ban, Editor, Outcome};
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

    pub async fn read(&self) -> anyhow::Result<Vec<Option<Ban>>> {
        let set = match self {
            Store::Cluster(store) => store.read().await?,
            Store::Directory(store) => store.read()?,
        };
        Ok(set.iter().flat_map(|set| &set.spec.entries).map(Ban::parse).collect())
    }

    /// Applies an edit atomically, so that concurrent callers lose none of each other's changes.
    pub async fn edit(&self, editor: Editor<'_>) -> anyhow::Result<Outcome> {
        match self {
            Store::Cluster(store) => store.edit(editor).await,
            Store::Directory(store) => store.edit(editor),
        }
    }

    pub async fn has_set(&self) -> anyhow::Result<bool> {
        Ok(match self {
            Store::Cluster(store) => store.read().await?.is_some(),
            Store::Directory(store) => store.read()?.is_some(),
        })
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
