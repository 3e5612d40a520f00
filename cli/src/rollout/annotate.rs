//! Writes a rollout command to the filter's annotation, with the user's own RBAC permissions. The spec stays unchanged,
//! because it may be under version control.

use std::process::ExitCode;

use anyhow::{Context, bail};
use kube::api::{Api, Patch, PatchParams};
use serde_json::json;
use sluice_crds::XdpFilter;
use sluice_index::rollout::{ANNOTATION, RolloutCommand, TargetedCommand};

use super::state::generation;
use super::wait::until_read;
use crate::args::Connection;
use crate::connect::{cluster_client, is_cluster};
use crate::output::print_line;

pub async fn give(connection: &Connection, name: &str, command: RolloutCommand) -> anyhow::Result<ExitCode> {
    let (filter, rollout) = until_read(connection, name).await?;
    // Target the generation that is rolling out. If the latest one is rejected, a command for it would do nothing now,
    // and would take effect unexpectedly once that generation rolls out.
    let command = TargetedCommand { command, generation: generation(&filter, &rollout) };
    if !is_cluster(connection) {
        bail!(
            "in directory mode, edit the file instead: write `annotations: {{{ANNOTATION}: {command}}}` under \
             metadata of XdpFilter {name}"
        );
    }
    let filters: Api<XdpFilter> = Api::all(cluster_client(connection).await?);
    let patch = Patch::Merge(json!({"metadata": {"annotations": {ANNOTATION: command.to_string()}}}));
    let patched = filters.patch_metadata(name, &PatchParams::default(), &patch).await;
    patched.with_context(|| format!("annotating XdpFilter {name}"))?;
    print_line(format_args!(
        "XdpFilter {name}: {ANNOTATION}: {command}; see `kubectl sluice rollout status {name}`"
    ))?;
    Ok(ExitCode::SUCCESS)
}
