//! `kubectl sluice standalone`: operator and agent in a single process, for a machine without a cluster.

mod listen;
mod node_name;
mod state;

use std::net::SocketAddr;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, ensure};
use sluice_agent::args::{DetachArgs, StateDirs};
use sluice_operator::args::{Reach, RunArgs, Source, TRACED_NODES};
use sluice_telemetry::{Service, Telemetry};
use tokio::signal::unix::{SignalKind, signal};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::args::Standalone;
use crate::block::reserve;
use crate::output::print_line;
use state::State;

const DEFAULT_STATE: &str = "/var/lib/sluice";
const DEFAULT_BPFFS: &str = "/sys/fs/bpf/sluice";
const TOKEN_FILE: &str = "join-token";
/// How long a boot waits for the policy files to be enforced. It is below systemd's start timeout.
const FIRST_PLAN_TIMEOUT: Duration = Duration::from_secs(30);

/// Why the operator and the agent have stopped without an error.
enum Ending {
    Signal,
    /// The disk has failed or works again, so the operator's data belongs in another place.
    StateMoves {
        listen: SocketAddr,
    },
}

pub fn run(args: &Standalone) -> anyhow::Result<()> {
    let runtime = tokio::runtime::Runtime::new()?;
    let Some(policies) = &args.policies else { return runtime.block_on(detach(args)) };
    match runtime.block_on(serve(args, policies))? {
        Ending::Signal => Ok(()),
        Ending::StateMoves { listen } => {
            let mut command = Command::new(std::env::current_exe()?);
            command.args(std::env::args_os().skip(1));
            // A command that waits for its result keeps dialling this address.
            if args.listen.is_none() {
                command.args(["--listen", &listen.to_string()]);
            }
            // The process keeps its id, so this works with and without systemd. Policies stay enforced meanwhile.
            Err(command.exec()).context("cannot start again")
        }
    }
}

async fn serve(args: &Standalone, policies: &Path) -> anyhow::Result<Ending> {
    ensure!(policies.is_dir(), "--policies {}: there is no such directory", policies.display());
    let service = Service { name: "sluice", instance: "", log_level: "info,openraft=off" };
    let mut telemetry = Telemetry::begin(&args.telemetry, &service)?;
    if let Some(mounted) = sluice_agent::bpffs::ensure(&args.bpffs)? {
        tracing::info!(at = %mounted.display(), "mounted the bpf file system");
    }
    let node = match &args.node {
        Some(node) => node.clone(),
        None => node_name::find(&args.state.join(TOKEN_FILE)),
    };
    let state = State::open(&args.state).await?;
    let data = state.path().join("operator");
    let token = state.path().join(TOKEN_FILE);
    write_secret(&token, &sluice_operator::token(&node, &data)?)?;
    // The CLI reads this directory, wherever the operator's data is.
    let configured_data = args.state.join("operator");
    let listen = listen::choose(args.listen, &configured_data)?;
    reserve::fill(&configured_data);

    telemetry.open_control_socket(&data);
    let signalled = stop_on_signal()?;
    let stop = signalled.child_token();
    let mut daemons = JoinSet::new();
    let operator = operator_args(args, listen, policies, &data);
    let stop_operator = stop.clone();
    daemons.spawn(async move {
        match stop_operator.run_until_cancelled(listen::wait_for_address(listen)).await {
            Some(()) => sluice_operator::run(operator, stop_operator).await.context("operator"),
            None => Ok(()),
        }
    });
    let agent = sluice_agent::run(agent_config(args, listen, node.clone(), &state, token), stop.clone());
    daemons.spawn(async move { agent.await.context("agent") });
    print_line(format_args!(
        "node {node} is loading {}; check it with: kubectl-sluice status{}",
        policies.display(),
        flag_unless_default("--data", &data, &Path::new(DEFAULT_STATE).join("operator"))
    ))?;
    let outcome = supervise(daemons, &state, &stop).await;
    telemetry.end();
    if let Err(error) = state.write_back() {
        tracing::warn!(%error, "cannot write the operator's data to disk");
    }
    if !signalled.is_cancelled() && (outcome.is_ok() || state.has_disk_failed()) {
        if let Err(error) = outcome {
            tracing::error!("starting again, because the disk has failed: {error:#}");
        }
        return Ok(Ending::StateMoves { listen });
    }
    print_line(format_args!(
        "policies stay enforced; to remove them: kubectl-sluice standalone --detach{}{}",
        flag_unless_default("--state", &args.state, Path::new(DEFAULT_STATE)),
        flag_unless_default("--bpffs", &args.bpffs, Path::new(DEFAULT_BPFFS))
    ))?;
    outcome.map(|()| Ending::Signal)
}

/// Stops both daemons when one of them exits, or when a failed disk works again. Returns the first error.
async fn supervise(
    mut daemons: JoinSet<anyhow::Result<()>>,
    state: &State,
    stop: &CancellationToken,
) -> anyhow::Result<()> {
    let mut outcome = tokio::select! {
        Some(ended) = daemons.join_next() => ended?,
        () = state.wait_for_disk() => Ok(()),
    };
    stop.cancel();
    while let Some(ended) = daemons.join_next().await {
        outcome = outcome.and(ended?);
    }
    outcome
}

async fn detach(args: &Standalone) -> anyhow::Result<()> {
    let _lock = state::lock(&args.state).context("the agent must be stopped first")?;
    let dirs = StateDirs { state: args.state.join("agent"), bpffs: args.bpffs.clone() };
    sluice_agent::detach(DetachArgs {
        dirs,
        wait: Duration::ZERO,
        forget: false,
        stay: false,
        turn: Default::default(),
    })
    .await
}

fn operator_args(args: &Standalone, listen: SocketAddr, policies: &Path, data: &Path) -> RunArgs {
    RunArgs {
        source: Source::Directory(policies.to_owned()),
        data: data.to_owned(),
        listen,
        metrics: args.metrics,
        metrics_sources: args.metrics_sources.clone(),
        ca_dir: None,
        names: Vec::new(),
        replicas: Vec::new(),
        replica: None,
        operator_addresses: None,
        pod_ip: None,
        fleet: None,
        readiness_taint: false,
        readiness_taint_key: None,
        state: Default::default(),
        services: Default::default(),
        agents_on: None,
        namespace: String::new(),
        traced_nodes: TRACED_NODES,
        reach: Reach::OwnMachine,
    }
}

fn agent_config(
    args: &Standalone,
    operator: SocketAddr,
    node: String,
    state: &State,
    token: PathBuf,
) -> sluice_agent::Config {
    sluice_agent::Config {
        node,
        operator: operator.to_string(),
        operator_addresses: None,
        ca: state.path().join("operator/pki/ca.crt"),
        token,
        state: state.agent_directory(),
        bpffs: args.bpffs.clone(),
        labels: args.labels.iter().cloned().collect(),
        metrics: args.agent_metrics,
        metrics_sources: args.metrics_sources.clone(),
        set_prefixes: None,
        report_interval: Duration::from_secs(1),
        challenges_per_second: None,
        take_turns: sluice_datapath::TakeTurns::Never,
        layer2: true,
        arp_bursts: false,
        log_drops: args.log_drops,
        route_table: Some(sluice_agent::Config::DEFAULT_ROUTE_TABLE),
        bgp_passwords: sluice_agent::Config::DEFAULT_BGP_PASSWORDS.into(),
        first_plan_timeout: FIRST_PLAN_TIMEOUT,
    }
}

/// Returns the flag for a suggested command, or an empty string if the path is the default.
fn flag_unless_default(name: &str, path: &Path, default: &Path) -> String {
    if path == default { String::new() } else { format!(" {name} {}", path.display()) }
}

fn write_secret(path: &Path, text: &str) -> anyhow::Result<()> {
    sluice_atomic_file::write_durably(path, text.as_bytes(), sluice_atomic_file::PRIVATE_MODE)
        .with_context(|| path.display().to_string())
}

fn stop_on_signal() -> std::io::Result<CancellationToken> {
    let stop = CancellationToken::new();
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    let trigger = stop.clone();
    tokio::spawn(async move {
        tokio::select! {
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
        }
        trigger.cancel();
    });
    Ok(stop)
}
