//! Writes a rollout command to the filter's annotation, with the user's own RBAC permissions. The spec stays unchanged,
//! because it may be under version control.

use std::process::ExitCode;

use anyhow::{Context, bail};
use kube::api::{Api, Patch, PatchParams};
use serde_json::json;
use sluice_crds::XdpFilter;
use sluice_index::rollout::{ANNOTATION, RolloutCommand, STOP_ANNOTATION, TargetedCommand};

use super::state::generation;
use super::wait::until_read;
use crate::args::Connection;
use crate::connect::{cluster_client, is_cluster};
use crate::output::print_line;

pub async fn write(connection: &Connection, name: &str, command: RolloutCommand) -> anyhow::Result<ExitCode> {
    let (filter, rollout) = until_read(connection, name).await?;
    // Name the version that is rolling out. A command for a rejected later one would take effect unexpectedly. A deletion
    // has no hash.
    let version =
        if rollout.hash.is_empty() { generation(&filter, &rollout).to_string() } else { rollout.hash };
    let stops = matches!(command, RolloutCommand::Pause | RolloutCommand::Abort);
    let command = TargetedCommand { command, version }.to_string();
    if !is_cluster(connection) {
        bail!(
            "in directory mode, edit the file instead: write `annotations: {{{ANNOTATION}: {command}}}` under \
             metadata of XdpFilter {name}"
        );
    }

    let filters: Api<XdpFilter> = Api::all(cluster_client(connection).await?);
    // For the other commands the second value is null, which removes that annotation.
    let annotations = json!({ANNOTATION: command, STOP_ANNOTATION: stops.then_some(&command)});
    let patch = Patch::Merge(json!({"metadata": {"annotations": annotations}}));
    // Flux removes the fields of every manager whose name starts with "kubectl".
    let params = PatchParams { field_manager: Some("sluice-cli".to_owned()), ..PatchParams::default() };
    let patched = filters.patch_metadata(name, &params, &patch).await;
    patched.with_context(|| format!("annotating XdpFilter {name}"))?;
    print_line(format_args!(
        "XdpFilter {name}: {ANNOTATION}: {command}; see `kubectl sluice rollout status {name}`"
    ))?;
    Ok(ExitCode::SUCCESS)
}
