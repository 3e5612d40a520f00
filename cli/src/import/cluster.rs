//! Lists MetalLB's objects, the Services and the DaemonSets of all namespaces.

use anyhow::{Context, bail};
use kube::api::{Api, ApiResource, DynamicObject, GroupVersionKind, ListParams};
use serde_json::json;
use sluice_metallb::{Input, RESOURCES};

use crate::args::Connection;
use crate::connect::cluster_client;
use crate::http_status::{FORBIDDEN, NOT_FOUND};

/// The speaker's DaemonSet shows whether MetalLB ignores the exclusion label. Without it, the import prints a note.
const DAEMON_SETS: [&str; 4] = ["apps", "v1", "DaemonSet", "daemonsets"];

pub async fn read(connection: &Connection) -> anyhow::Result<Input> {
    let client = cluster_client(connection).await.context("without -f, the import needs a cluster")?;
    let mut input = Input::default();
    for [group, version, kind, plural] in RESOURCES.into_iter().chain([DAEMON_SETS]) {
        let resource =
            ApiResource::from_gvk_with_plural(&GroupVersionKind::gvk(group, version, kind), plural);
        let api: Api<DynamicObject> = Api::all_with(client.clone(), &resource);
        let items = match api.list(&ListParams::default()).await {
            Ok(list) => list.items,
            // The set of CRDs depends on MetalLB's version.
            Err(kube::Error::Api(status)) if status.code == NOT_FOUND => continue,
            Err(kube::Error::Api(status)) if status.code == FORBIDDEN && kind == "DaemonSet" => continue,
            Err(kube::Error::Api(status)) if status.code == FORBIDDEN => {
                bail!(
                    "you may not list {plural} in all namespaces: get that permission, or pass files with -f"
                )
            }
            Err(error) => return Err(anyhow::Error::new(error).context(format!("cannot list {plural}"))),
        };
        let list = json!({"apiVersion": resource.api_version, "kind": format!("{kind}List"), "items": items});
        input.add("the cluster", list)?;
    }
    Ok(input)
}
