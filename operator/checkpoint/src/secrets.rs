//! Stores the checkpoint in Secrets: a head with the difference from a base, and the parts of that base.
//!
//! New parts get new names, and one compare-and-swap of the head commits them. An interrupted write therefore changes nothing.

use std::collections::BTreeMap;

use anyhow::{Context, ensure};
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use kube::api::{Api, DeleteParams, ListParams, PostParams};
use kube::{Client, ResourceExt};
use sluice_plan::Hash;
use sluice_raft::{Backup, Bytes};
use tokio::task::spawn_blocking;

use crate::delta;
use crate::request::bounded;

const HEAD: &str = "sluice-checkpoint";
const LABEL: &str = "sluice.dev/checkpoint";
const FORMAT: &str = "1";
/// A larger difference gets a new base.
const MAX_DELTA_BYTES: usize = 128 << 10;
/// A Secret holds at most 1 MiB.
const PART_BYTES: usize = 768 << 10;
/// The limit of the compressed size.
const MAX_BYTES: usize = 32 << 20;

#[derive(Debug, thiserror::Error)]
#[error("cannot read the checkpoint in the Secret {HEAD}: {0:#}. The operator starts without it")]
pub struct Unreadable(anyhow::Error);

#[derive(Clone, Default)]
struct Base {
    parts: Vec<String>,
    contents: Bytes,
    compressed_bytes: usize,
}

pub struct Secrets {
    api: Api<Secret>,
    /// The resource version of each Secret, by name.
    versions: BTreeMap<String, String>,
    base: Base,
    /// The hash of the stored contents.
    hash: Option<Hash>,
    /// The bytes that were sent since the caller last reset this count.
    pub(crate) sent_bytes: usize,
}

impl Secrets {
    pub fn new(client: Client, namespace: &str) -> Secrets {
        let api = Api::namespaced(client, namespace);
        Secrets { api, versions: BTreeMap::new(), base: Base::default(), hash: None, sent_bytes: 0 }
    }

    /// Returns `None` if there is no checkpoint. Call it before the first `save`, and after a failed one.
    pub async fn load(&mut self) -> anyhow::Result<Option<Result<Backup, Unreadable>>> {
        self.versions = self.list().await?;
        self.base = Base::default();
        self.hash = None;

        let Some(head) = bounded(self.api.get_opt(HEAD)).await? else { return Ok(None) };
        self.versions.insert(HEAD.to_owned(), head.resource_version().unwrap_or_default());
        let parts = Vec::from_iter(String::from_utf8_lossy(value(&head, "parts")).lines().map(str::to_owned));
        let mut compressed = Vec::new();
        for name in &parts {
            if !self.versions.contains_key(name) {
                return Ok(Some(Err(Unreadable(anyhow::anyhow!("its part {name:?} is missing")))));
            }
            let part = bounded(self.api.get(name)).await?;
            compressed.extend_from_slice(value(&part, "base"));
        }
        Ok(Some(self.decode(&head, parts, &compressed).map_err(Unreadable)))
    }

    fn decode(&mut self, head: &Secret, parts: Vec<String>, compressed: &[u8]) -> anyhow::Result<Backup> {
        let format = String::from_utf8_lossy(value(head, "format"));
        ensure!(format == FORMAT, "its format is {format:?}, but this release reads {FORMAT:?}");
        let base = if parts.is_empty() {
            Vec::new()
        } else {
            delta::decode(&[], compressed).context("a part is damaged")?
        };
        let contents = delta::decode(&base, value(head, "delta")).context("it is damaged")?;
        let hash = Hash::of(&contents);
        ensure!(value(head, "hash") == hash.0, "its contents do not match their hash");
        let backup = Backup::decode(&contents).map_err(anyhow::Error::msg)?;
        self.base = Base { parts, contents: base.into(), compressed_bytes: compressed.len() };
        self.hash = Some(hash);
        Ok(backup)
    }

    /// Saves the backup, and returns its size as a percentage of the nearer limit.
    ///
    /// From 100% on, it removes the checkpoint instead, because an outdated one would undo changes.
    pub async fn save(&mut self, backup: Backup) -> anyhow::Result<usize> {
        let contents = Bytes::from(spawn_blocking(move || backup.encode()).await?);
        let mut base = self.base.clone();
        let percent_of_limit = |base: &Base| {
            (base.compressed_bytes * 100 / MAX_BYTES).max(contents.len() * 100 / delta::MAX_BYTES)
        };
        self.remove_unused_parts().await?;
        let hash = Hash::of(&contents);
        if self.hash == Some(hash) {
            return Ok(percent_of_limit(&base));
        }

        let mut delta = compress(&base.contents, &contents).await?;
        let mut new_parts = Vec::new();
        let has_shrunk_by_a_quarter = contents.len() < base.contents.len() / 4 * 3;
        if delta.len() > MAX_DELTA_BYTES || has_shrunk_by_a_quarter {
            // The contents become the new base, so the head only refers to that.
            new_parts = compress(&Bytes::new(), &contents).await?;
            base = Base { parts: Vec::new(), contents: contents.clone(), compressed_bytes: new_parts.len() };
            delta = compress(&contents, &contents).await?;
        }
        if percent_of_limit(&base) >= 100 {
            self.remove().await?;
            return Ok(percent_of_limit(&base));
        }

        for part in new_parts.chunks(PART_BYTES) {
            let name = format!("{HEAD}-{:016x}", rand::random::<u64>());
            self.write(&name, &[("base", part)]).await?;
            base.parts.push(name);
        }
        let parts = base.parts.join("\n");
        let head = [
            ("format", FORMAT.as_bytes()),
            ("parts", parts.as_bytes()),
            ("delta", &delta),
            ("hash", &hash.0),
        ];
        self.write(HEAD, &head).await?;
        self.base = base;
        self.hash = Some(hash);

        self.remove_unused_parts().await?;
        Ok(percent_of_limit(&self.base))
    }

    /// Deletes the checkpoint. The head sorts first, so it never outlives its parts.
    pub async fn remove(&mut self) -> anyhow::Result<()> {
        for name in self.list().await?.keys() {
            bounded(self.api.delete(name, &DeleteParams::default())).await?;
        }
        self.versions.clear();
        self.base = Base::default();
        self.hash = None;
        Ok(())
    }

    /// Whether no one else has changed or deleted the Secrets.
    pub(crate) async fn are_unchanged(&self) -> bool {
        self.list().await.is_ok_and(|versions| versions == self.versions)
    }

    async fn list(&self) -> anyhow::Result<BTreeMap<String, String>> {
        let list = bounded(self.api.list_metadata(&ListParams::default().labels(LABEL))).await?;
        Ok(list
            .iter()
            .map(|secret| (secret.name_any(), secret.resource_version().unwrap_or_default()))
            .collect())
    }

    async fn remove_unused_parts(&mut self) -> anyhow::Result<()> {
        let unused = self.versions.extract_if(.., |name, _| name != HEAD && !self.base.parts.contains(name));
        for (name, _) in Vec::from_iter(unused) {
            bounded(self.api.delete(&name, &DeleteParams::default())).await?;
        }
        Ok(())
    }

    async fn write(&mut self, name: &str, data: &[(&str, &[u8])]) -> anyhow::Result<()> {
        self.sent_bytes += data.iter().map(|(_, bytes)| bytes.len()).sum::<usize>();
        let data = data.iter().map(|(key, bytes)| ((*key).to_owned(), ByteString(bytes.to_vec())));
        let mut secret = Secret { data: Some(data.collect()), ..Secret::default() };
        secret.labels_mut().insert(LABEL.to_owned(), "true".to_owned());
        secret.metadata.name = Some(name.to_owned());
        secret.metadata.resource_version = self.versions.get(name).cloned();
        let written = match secret.resource_version() {
            Some(_) => bounded(self.api.replace(name, &PostParams::default(), &secret)).await?,
            None => bounded(self.api.create(&PostParams::default(), &secret)).await?,
        };
        self.versions.insert(name.to_owned(), written.resource_version().unwrap_or_default());
        Ok(())
    }
}

fn value<'a>(secret: &'a Secret, key: &str) -> &'a [u8] {
    secret.data.as_ref().and_then(|data| data.get(key)).map_or(&[], |bytes| &bytes.0)
}

async fn compress(base: &Bytes, contents: &Bytes) -> anyhow::Result<Vec<u8>> {
    let base = base.clone();
    let contents = contents.clone();
    Ok(spawn_blocking(move || delta::encode(&base, &contents)).await??)
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;
    use std::process::Command;

    use serde_json::Value;

    use super::*;

    /// Returns a client of an API server that has only this list of Secrets.
    fn client_with(list: Value) -> Client {
        let service = tower::service_fn(move |request: http::Request<kube::client::Body>| {
            let name = request.uri().path().rsplit('/').next().unwrap();
            let mut secrets = list["items"].as_array().unwrap().iter();
            let answer = secrets.find(|secret| secret["metadata"]["name"] == name).unwrap_or(&list);
            let body = kube::client::Body::from(answer.to_string().into_bytes());
            std::future::ready(Ok::<_, Infallible>(http::Response::new(body)))
        });
        Client::new(service, "sluice-system")
    }

    #[tokio::test]
    async fn the_checkpoint_of_each_release_has_the_whole_store() {
        assert_checkpoint_has_the_whole_store("0.7.0").await;
        assert_checkpoint_has_the_whole_store("0.8.0").await;
    }

    async fn assert_checkpoint_has_the_whole_store(release: &str) {
        let directory = tempfile::tempdir().unwrap();
        let archive =
            format!("{}/../../e2e/fixtures/{release}/cluster-stores.tar.xz", env!("CARGO_MANIFEST_DIR"));
        assert!(
            Command::new("tar").args(["xf", &archive]).current_dir(&directory).status().unwrap().success()
        );
        let list = std::fs::read(directory.path().join("checkpoint.json")).unwrap();
        let client = client_with(serde_json::from_slice(&list).unwrap());

        let mut secrets = Secrets::new(client, "sluice-system");
        let checkpoint = secrets.load().await.unwrap().unwrap().unwrap();

        let store = Backup::read(&directory.path().join("operator/raft")).unwrap().unwrap();
        assert_eq!(secrets.base.parts.len(), 1);
        assert!(checkpoint == store, "{:?} differs from {:?}", checkpoint.state.epoch, store.state.epoch);
    }
}
