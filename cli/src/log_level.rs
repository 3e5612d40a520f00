//! `kubectl sluice log-level`.

use std::process::ExitCode;

use anyhow::{Context, bail};
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;
use kube::api::{Api, AttachParams, ListParams};
use sluice_telemetry::LevelArgs;
use tokio::io::AsyncReadExt;

use crate::args::{Connection, LogLevel, Target};
use crate::connect::{cluster_client, data_directory, is_cluster};
use crate::output::print_line;

/// The exec status of a successful command.
const SUCCESS: &str = "Success";

pub async fn run(connection: &Connection, args: &LogLevel) -> anyhow::Result<ExitCode> {
    if is_cluster(connection) {
        return in_pods(connection, args).await;
    }
    match (&args.target, data_directory(connection)) {
        (Target::Node(name), _) => {
            bail!(
                "in directory mode, an agent's log level can be changed only on its node: run `sluice-agent \
                 log-level` on {name}"
            )
        }
        (Target::Operator, None) => {
            bail!(
                "the operator's log level can be changed only on its machine: run `sluice-operator log-level --data \
                 DIR` there"
            )
        }
        #[cfg(not(feature = "full"))]
        (Target::Operator, Some(data)) => bail!(
            "a local operator's log level needs Linux and the full build of kubectl-sluice: run `sluice-operator log-level \
             --data {}` instead",
            data.display()
        ),
        #[cfg(feature = "full")]
        (Target::Operator, Some(data)) => {
            print_line(sluice_telemetry::change_log_level(&args.level, &data).await?)?;
            Ok(ExitCode::SUCCESS)
        }
    }
}

/// Runs the daemon's `log-level` command in each pod. A user who may exec there already controls the pod.
async fn in_pods(connection: &Connection, args: &LogLevel) -> anyhow::Result<ExitCode> {
    let pods: Api<Pod> = Api::namespaced(cluster_client(connection).await?, &connection.namespace);
    let (component, fields) = match &args.target {
        Target::Operator => ("operator", String::new()),
        Target::Node(name) => ("agent", format!("spec.nodeName={name}")),
    };

    let selector =
        ListParams::default().labels(&format!("app.kubernetes.io/component={component}")).fields(&fields);
    let target_pods = pods.list(&selector).await?.items;
    if target_pods.is_empty() {
        let with_fields = if fields.is_empty() { String::new() } else { format!(" with {fields}") };
        bail!(
            "no {component} pod in namespace {}{with_fields}: is the chart installed there?",
            connection.namespace
        );
    }

    let mut code = ExitCode::SUCCESS;
    for pod in target_pods {
        let name = pod.name_any();
        match exec(&pods, &connection.namespace, &name, component, &args.level).await {
            Ok(output) => print_line(format_args!("{name}: {output}"))?,
            // Continue with the other pods.
            Err(error) => {
                eprintln!("{name}: {error:#}");
                code = ExitCode::FAILURE;
            }
        }
    }
    Ok(code)
}

async fn exec(
    pods: &Api<Pod>,
    namespace: &str,
    pod: &str,
    component: &str,
    level: &LevelArgs,
) -> anyhow::Result<String> {
    let streams = AttachParams::default().container(component).stdout(true).stderr(true);
    let running = pods.exec(pod, command_line(component, level), &streams).await;
    let mut running = running.with_context(|| {
        format!("you need the RBAC permission for pods/exec in {namespace}, or the pod is not running")
    })?;
    let mut output = String::new();
    let mut error_output = String::new();
    let (mut stdout, mut stderr) =
        running.stdout().zip(running.stderr()).context("the command returned no output stream")?;
    let ended = running.take_status().context("the command returned no exit status")?;
    let read = async {
        tokio::try_join!(stdout.read_to_string(&mut output), stderr.read_to_string(&mut error_output))
            .map(|_| ())
    };

    let (read, status) = tokio::join!(read, ended);
    read?;
    match status.and_then(|status| status.status) {
        Some(status) if status == SUCCESS => Ok(output.trim().to_owned()),
        _ => bail!("{}", error_output.trim().trim_start_matches("Error: ")),
    }
}

fn command_line(component: &str, level: &LevelArgs) -> Vec<String> {
    let LevelArgs { directives, lasts, keep, reset } = level;
    let mut command_line = vec![format!("/sluice-{component}"), "log-level".to_owned()];
    command_line.extend(directives.clone());
    if *reset {
        command_line.push("--reset".to_owned());
    } else if *keep {
        command_line.push("--keep".to_owned());
    } else {
        command_line.push(format!("--for={}ms", lasts.as_millis()));
    }
    command_line
}
