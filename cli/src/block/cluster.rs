//! Stores the block list in the API server.
//!
//! Edits are JSON patches. An addition appends and never conflicts with another. A removal first tests its entry, and is
//! computed again if the entry has moved.

use std::time::Duration;

use anyhow::Context;
use k8s_openapi::api::core::v1::Node;
use kube::api::{Api, ListParams, Patch, PatchParams, PostParams};
use kube::core::Request;
use kube::{Client, Error};
use serde_json::{Value, json};
use sluice_crds::{SetEntry, XdpAddressSet, XdpFilter, XdpLoadBalancer};
use tokio::time::{Instant, sleep};
use tower::timeout::error::Elapsed;

use super::entries::{Ban, Edit, Editor, Outcome};
use super::objects::{self, NAME};

const CONFLICT: u16 = 409;
/// The status of a failed `test` operation, but also of an invalid object.
const UNPROCESSABLE: u16 = 422;
const TOO_MANY_REQUESTS: u16 = 429;
const GATEWAY_TIMEOUT: u16 = 504;
const RETRY_PERIOD: Duration = Duration::from_secs(300);
const FIRST_PAUSE: Duration = Duration::from_millis(50);
const MAX_PAUSE: Duration = Duration::from_secs(5);
/// The API server retries concurrent patches of one object against each other, so callers must spread out after a timeout.
const OVERLOAD_PAUSE: Duration = Duration::from_secs(30);
/// The API server refuses a JSON patch with more operations.
const MAX_OPERATIONS: usize = 10_000;

pub struct ClusterStore {
    client: Client,
    sets: Api<XdpAddressSet>,
    filters: Api<XdpFilter>,
}

impl ClusterStore {
    pub fn new(client: Client) -> ClusterStore {
        ClusterStore { sets: Api::all(client.clone()), filters: Api::all(client.clone()), client }
    }

    pub async fn read(&self, name: &str) -> anyhow::Result<Option<XdpAddressSet>> {
        self.sets.get_opt(name).await.with_context(|| format!("cannot read XdpAddressSet {name}"))
    }

    pub async fn exists(&self, name: &str) -> anyhow::Result<bool> {
        let metadata = self.sets.get_metadata_opt(name).await;
        Ok(metadata.with_context(|| format!("cannot read XdpAddressSet {name}"))?.is_some())
    }

    pub async fn include(&self, name: &str, others: &[String]) -> anyhow::Result<()> {
        let existing = self.read(name).await?;
        let exists = existing.is_some();
        let mut set = existing.unwrap_or_else(|| XdpAddressSet::new(name, Default::default()));
        let is_changed = objects::include(&mut set, others);
        let saved = if !exists {
            self.sets.create(&PostParams::default(), &set).await
        } else if is_changed {
            let patch = Patch::Merge(json!({"spec": {"sets": set.spec.sets}}));
            self.sets.patch(name, &PatchParams::default(), &patch).await
        } else {
            return Ok(());
        };
        match saved {
            // Another caller has just created the set.
            Err(Error::Api(status)) if status.code == CONFLICT && !exists => {
                Box::pin(self.include(name, others)).await
            }
            saved => saved.map(drop).with_context(|| format!("cannot change XdpAddressSet {name}")),
        }
    }

    /// Reads the set, computes the edit and saves it. It starts again, after a random pause, if the write may succeed later.
    pub async fn edit(&self, name: &str, editor: Editor<'_>) -> anyhow::Result<Outcome> {
        let deadline = Instant::now() + RETRY_PERIOD;
        let mut pause = FIRST_PAUSE;
        // The resourceVersion on which the last write failed. The inner `None` stands for a missing set.
        let mut rejected_version: Option<Option<String>> = None;
        // A write that timed out may still have removed its entries.
        let mut maybe_removed = Vec::<Ban>::new();
        loop {
            let set = match self.read(name).await {
                Ok(set) => set,
                Err(error) => {
                    // A read is repeated only if it times out after a failed write.
                    let is_retry = rejected_version.is_some();
                    let has_timed_out = error.downcast_ref().is_some_and(is_timeout);
                    if is_retry && has_timed_out && Instant::now() < deadline {
                        sleep(pause).await;
                        continue;
                    }
                    return Err(error);
                }
            };
            let bans: Vec<_> = set.iter().flat_map(|set| &set.spec.entries).map(Ban::parse).collect();
            let edit = editor(&bans)?;
            let saved = self.save(name, set.as_ref(), &edit).await;
            let mut outcome = edit.outcome(bans);

            let Err(error) = saved else {
                // The result includes the entries that an earlier, timed-out write has really removed.
                maybe_removed.retain(|ban| !outcome.after.contains(ban) && !outcome.removed.contains(ban));
                outcome.removed.extend(maybe_removed);
                if let Some(set) = &set {
                    warn_if_synced_from_git(name, set);
                }
                return Ok(outcome);
            };

            if is_timeout(&error) {
                outcome.removed.retain(|ban| !maybe_removed.contains(ban));
                maybe_removed.extend(outcome.removed);
                pause = OVERLOAD_PAUSE;
            }
            let version = set.and_then(|set| set.metadata.resource_version);
            let was_rejected_before = rejected_version.as_ref() == Some(&version);
            if !may_succeed_later(&error, was_rejected_before) || Instant::now() > deadline {
                return Err(error).with_context(|| format!("cannot change XdpAddressSet {name}"));
            }
            rejected_version = Some(version);
            sleep(pause.mul_f64(rand::random())).await;
            pause = MAX_PAUSE.min(pause * 2);
        }
    }

    async fn save(&self, name: &str, set: Option<&XdpAddressSet>, edit: &Edit) -> Result<(), Error> {
        if edit.is_empty() {
            return Ok(());
        }
        let Some(set) = set else {
            let mut new = XdpAddressSet::new(name, Default::default());
            edit.apply(&mut new.spec.entries);
            return self.sets.create(&PostParams::default(), &new).await.map(drop);
        };
        // kube's own JSON patches need another dependency. A merge patch sends any body unchanged.
        let body = Patch::Merge(operations(set, edit));
        let request = Request::new(self.sets.resource_url()).patch(name, &PatchParams::default(), &body);
        let mut request = request.map_err(Error::BuildRequest)?;
        let json_patch = "application/json-patch+json".parse().expect("a valid header value");
        request.headers_mut().insert("content-type", json_patch);
        self.client.request::<Value>(request).await.map(drop)
    }

    /// Returns an empty list if the user may not list them.
    pub async fn nodes(&self) -> Vec<Node> {
        let listed = Api::all(self.client.clone()).list(&ListParams::default()).await;
        listed.map_or_default(|list| list.items)
    }

    /// Returns an empty list if the user may not list them.
    pub async fn balancers(&self) -> Vec<XdpLoadBalancer> {
        let listed = Api::all(self.client.clone()).list(&ListParams::default()).await;
        listed.map_or_default(|list| list.items)
    }

    pub async fn has_filter(&self) -> anyhow::Result<bool> {
        let metadata = self.filters.get_metadata_opt(NAME).await;
        Ok(metadata.with_context(|| format!("cannot read XdpFilter {NAME}"))?.is_some())
    }

    pub async fn create_filter(&self, filter: Value) -> anyhow::Result<()> {
        match self.filters.create(&PostParams::default(), &serde_json::from_value(filter)?).await {
            Err(Error::Api(status)) if status.code == CONFLICT => Ok(()),
            created => created.map(drop).with_context(|| format!("cannot create XdpFilter {NAME}")),
        }
    }
}

fn may_succeed_later(error: &Error, was_rejected_before: bool) -> bool {
    if is_timeout(error) {
        return true;
    }
    let Error::Api(status) = error else { return false };
    match status.code {
        // If one version is rejected twice, no other caller is the cause.
        UNPROCESSABLE => !was_rejected_before,
        CONFLICT | TOO_MANY_REQUESTS => true,
        _ => false,
    }
}

fn is_timeout(error: &Error) -> bool {
    match error {
        Error::Api(status) => status.code == GATEWAY_TIMEOUT,
        Error::Service(cause) => cause.is::<Elapsed>(),
        _ => false,
    }
}

/// Returns the JSON patch that applies the edit.
fn operations(set: &XdpAddressSet, edit: &Edit) -> Vec<Value> {
    let mut operations = Vec::new();
    // The field may be absent. Adding it must not replace the entries of a faster caller.
    if set.spec.entries.is_empty() {
        operations.push(test_generation(set));
        operations.push(json!({"op": "add", "path": "/spec/entries", "value": []}));
    }

    for &index in edit.remove.iter().rev() {
        let path = format!("/spec/entries/{index}");
        operations.extend(test_entry(set, &set.spec.entries[index], &path));
        operations.push(json!({"op": "remove", "path": path}));
    }
    for ban in &edit.add {
        operations.push(json!({"op": "add", "path": "/spec/entries/-", "value": ban.entry()}));
    }

    if operations.len() <= MAX_OPERATIONS {
        return operations;
    }
    // This form conflicts with every concurrent edit, so it is only the fallback.
    let mut entries = set.spec.entries.clone();
    edit.apply(&mut entries);
    vec![test_generation(set), json!({"op": "add", "path": "/spec/entries", "value": entries})]
}

/// Returns the operation that fails after any other edit of the set.
fn test_generation(set: &XdpAddressSet) -> Value {
    json!({"op": "test", "path": "/metadata/generation", "value": set.metadata.generation})
}

/// Returns the operations that fail unless `entry` is still at `path`.
///
/// They test each field, because a test of the whole entry would tell a stored null from an absent field.
fn test_entry(set: &XdpAddressSet, entry: &SetEntry, path: &str) -> [Value; 3] {
    let SetEntry { cidr, comment, expires_at } = entry;
    let test =
        |field: &str, value: Value| json!({"op": "test", "path": format!("{path}/{field}"), "value": value});
    let test_comment = if comment.as_deref().is_none_or(needs_no_escape) {
        test("comment", json!(comment))
    } else {
        test_generation(set)
    };
    [test("cidr", json!(cidr)), test("expiresAt", json!(expires_at)), test_comment]
}

/// Whether every JSON encoder writes the text unchanged. The API server compares encoded texts, and escapes more than serde does.
fn needs_no_escape(text: &str) -> bool {
    text.bytes().all(|byte| matches!(byte, b' '..=b'~') && !br#"<>&"\"#.contains(&byte))
}

fn warn_if_synced_from_git(name: &str, set: &XdpAddressSet) {
    if let Some(tool) = syncing_tool(&set.metadata) {
        eprintln!(
            "warning: {tool} manages XdpAddressSet {name}, and its next sync undoes this change: remove the set from Git"
        );
    }
}

/// Recognizes the marks that GitOps tools leave on the objects that they apply.
fn syncing_tool(metadata: &kube::api::ObjectMeta) -> Option<&'static str> {
    let keys = metadata.labels.iter().chain(&metadata.annotations).flat_map(|all| all.keys());
    let managers = metadata.managed_fields.iter().flatten().filter_map(|fields| fields.manager.as_ref());
    keys.chain(managers).find_map(|mark| match mark.as_str() {
        "kustomize.toolkit.fluxcd.io/name" | "helm.toolkit.fluxcd.io/name" => Some("Flux"),
        "argocd.argoproj.io/tracking-id" | "argocd-controller" => Some("Argo CD"),
        _ => None,
    })
}

#[cfg(test)]
mod tests {
    use std::net::{IpAddr, Ipv4Addr};

    use super::*;

    #[test]
    fn renewing_thousands_of_blocks_fits_into_one_patch() {
        let ban = |host: u32| Ban {
            prefix: IpAddr::from(Ipv4Addr::from(host)).into(),
            expires: None,
            reason: None,
        };
        let mut set = XdpAddressSet::new(NAME, Default::default());
        set.spec.entries = (0..4_001).map(|host| ban(host).entry()).collect();
        let edit = Edit { remove: (0..4_000).collect(), add: (0..4_000).map(ban).collect() };
        let patch = operations(&set, &edit);
        assert_eq!((patch.len(), patch[0]["path"].as_str()), (2, Some("/metadata/generation")));
        assert_eq!(patch[1]["value"].as_array().unwrap().len(), 4_001);
    }

    #[test]
    fn a_set_from_git_is_recognized() {
        for (label, tool) in [("kustomize.toolkit.fluxcd.io/name", Some("Flux")), ("team", None)] {
            let labels = Some([(label.to_owned(), "policies".to_owned())].into());
            assert_eq!(syncing_tool(&kube::api::ObjectMeta { labels, ..Default::default() }), tool);
        }
    }
}
