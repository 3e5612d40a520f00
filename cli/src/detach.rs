//! `kubectl sluice detach`: replaces the agents with pods that remove Sluice from their nodes.

mod nodes;
mod pods;
mod services;
mod uninstall;

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, bail};
use k8s_openapi::api::apps::v1::DaemonSet;
use k8s_openapi::api::core::v1::{Container, EnvVar, Pod, PodSpec};
use kube::Client;
use kube::api::{Api, DeleteParams, ListParams, ObjectMeta, PostParams};
use serde::de::DeserializeOwned;
use sluice_crds::{Condition, XdpFilter, XdpLoadBalancer, condition_type};
use tokio::time::{Instant, sleep};

use crate::args::{Connection, Detach};
use crate::connect::{cluster_client, names_directory};
use crate::http_status::NOT_FOUND;
use crate::output::print_line;
use nodes::{Nodes, Stage};
use pods::{COMPONENT, POLL_INTERVAL, is_ready, node_of, pods_of};

const AGENT_DAEMON_SET: &str = "sluice-agent";
const DETACH_DAEMON_SET: &str = "sluice-detach";
/// How long to wait before trusting a DaemonSet status that counts no nodes.
const SCHEDULING_TIMEOUT: Duration = Duration::from_secs(10);
/// How long to wait for the operator to report that no policy is Ready.
const STATUS_TIMEOUT: Duration = Duration::from_secs(15);
/// The detach pods get the order of at most this many nodes, which keeps them small.
/// Further nodes derive their turns from their names.
const MAX_ORDERED_NODES: usize = 100;
/// The nodes' turns are spread over this many sixths of the timeout, so the last turn begins before the wait gives up.
const SPREAD_SIXTHS_OF_TIMEOUT: u64 = 5;
/// The pause between two polls is at least this multiple of the time that the last poll took.
const POLL_BACKOFF_FACTOR: u32 = 5;

pub async fn run(connection: &Connection, args: &Detach) -> anyhow::Result<ExitCode> {
    if let Some(config_map) = &args.ignored_hooks {
        print_line(format_args!(
            "nothing was detached: the ConfigMap {config_map} shows that this Job was applied with the chart. \
             To uninstall, run `kubectl sluice detach --all --uninstall`"
        ))?;
        return Ok(ExitCode::SUCCESS);
    }
    if names_directory(connection) {
        bail!(
            "--data, --operator or --pki (or its environment variable) selects directory mode, where this command \
             does not work: run `sluice-agent detach` on each node"
        );
    }

    let client = cluster_client(connection).await?;
    let namespace = &connection.namespace;
    let sets: Api<DaemonSet> = Api::namespaced(client.clone(), namespace);
    let pods: Api<Pod> = Api::namespaced(client.clone(), namespace);
    // Record the agents' nodes first. A node that never gets a detach pod would otherwise go unnoticed.
    let mut nodes = Nodes::default();
    let agent_pods = pods_of(&pods, "agent").await?;
    for node in agent_pods.iter().filter_map(node_of) {
        nodes.advance(&node, Stage::Enforcing);
    }

    // Without an uninstall, the command may be ending an outage, so no node waits.
    let stagger = if args.uninstall { stagger_variables(&nodes, args.timeout) } else { Vec::new() };
    let is_installed = replace_agents(&sets, &stagger).await?;
    if !is_installed {
        // The user may have detached the nodes before uninstalling the Helm release.
        if args.ignore_unreached {
            print_line(format_args!("no agents in namespace {namespace}: nothing to detach"))?;
            return Ok(ExitCode::SUCCESS);
        }
        bail!("no DaemonSet {AGENT_DAEMON_SET} in namespace {namespace}: is the chart installed there?");
    }

    // An error leaves the detach DaemonSet in place, so that the next attempt can continue with it.
    let wanted = wait(&sets, &pods, args.timeout, &mut nodes).await?;
    if args.uninstall {
        // The DaemonSet is removed afterwards, so that a second attempt can still tell which nodes are detached.
        uninstall::finish(&client, namespace, &nodes).await?;
    }
    remove(&sets, DETACH_DAEMON_SET).await?;
    if !args.uninstall {
        wait_for_status(&client).await?;
    }

    let Some(unreached) = nodes.unreached(wanted) else {
        print_line("every node has detached")?;
        return Ok(ExitCode::SUCCESS);
    };
    print_line(format_args!("unreachable nodes that may still enforce their last plan: {unreached}"))?;
    print_line(
        "run this on each of them after its Sluice pods have stopped: rm -r /sys/fs/bpf/sluice /var/lib/sluice-agent",
    )?;
    Ok(if args.ignore_unreached { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Returns the environment variables that make the detach pods take turns, so that the nodes' links do not all reset at once.
fn stagger_variables(nodes: &Nodes, timeout: Duration) -> Vec<EnvVar> {
    let node_names = nodes.detached().into_keys();
    let order = Vec::from_iter(node_names.take(MAX_ORDERED_NODES)).join(",");
    let spread_seconds = timeout.as_secs() * SPREAD_SIXTHS_OF_TIMEOUT / 6;
    let spread = format!("{spread_seconds}s");
    let variable = |name: &str, value| EnvVar { name: name.to_owned(), value: Some(value), value_from: None };
    vec![variable("SLUICE_DETACH_ORDER", order), variable("SLUICE_DETACH_SPREAD", spread)]
}

/// Replaces the agents' DaemonSet with the detach DaemonSet. Returns false if neither exists.
async fn replace_agents(sets: &Api<DaemonSet>, stagger: &[EnvVar]) -> anyhow::Result<bool> {
    let Some(agents) = sets.get_opt(AGENT_DAEMON_SET).await.context("reading DaemonSet sluice-agent")? else {
        // An earlier attempt may have been interrupted after it removed the agents.
        return Ok(sets.get_opt(DETACH_DAEMON_SET).await?.is_some());
    };
    remove(sets, DETACH_DAEMON_SET).await?;
    sets.create(&PostParams::default(), &detach_daemon_set(agents, stagger)?)
        .await
        .context("creating DaemonSet sluice-detach")?;
    remove(sets, AGENT_DAEMON_SET).await?;
    Ok(true)
}

async fn remove(sets: &Api<DaemonSet>, name: &str) -> anyhow::Result<()> {
    match sets.delete(name, &DeleteParams::background()).await {
        Ok(_) => Ok(()),
        Err(kube::Error::Api(status)) if status.code == NOT_FOUND => Ok(()),
        Err(error) => Err(error).with_context(|| format!("deleting DaemonSet {name}")),
    }
}

/// Derives the detach DaemonSet from the agents' DaemonSet. Each pod becomes Ready once its node is detached.
fn detach_daemon_set(agents: DaemonSet, stagger: &[EnvVar]) -> anyhow::Result<DaemonSet> {
    let mut spec = agents.spec.with_context(|| format!("DaemonSet {AGENT_DAEMON_SET} has no spec"))?;
    let labels = BTreeMap::from([(COMPONENT.to_owned(), "detach".to_owned())]);
    spec.selector.match_labels = Some(labels.clone());
    let metadata = spec.template.metadata.get_or_insert_default();
    metadata.labels.get_or_insert_default().extend(labels.clone());
    let pod = spec.template.spec.as_mut().context("the agents' pods have no spec")?;
    let agent = pod.containers.first().context("the agents' pods have no container")?;
    let mut detach = detach_container(agent, "detach", &["--wait=5m", "--forget"]);
    detach.env.get_or_insert_default().extend_from_slice(stagger);
    let done = detach_container(agent, "done", &["--stay"]);
    *pod = PodSpec { init_containers: Some(vec![detach]), containers: vec![done], ..pod.clone() };
    let metadata = ObjectMeta {
        name: Some(DETACH_DAEMON_SET.to_owned()),
        labels: Some(labels),
        ..ObjectMeta::default()
    };
    Ok(DaemonSet { metadata, spec: Some(spec), status: None })
}

/// Returns a copy of the agent's container that runs `detach` on the same directories.
fn detach_container(agent: &Container, name: &str, flags: &[&str]) -> Container {
    let mut args = vec!["detach".to_owned()];
    for flag in agent.args.iter().flatten() {
        if flag.starts_with("--state=") || flag.starts_with("--bpffs=") {
            args.push(flag.clone());
        }
    }
    args.extend(flags.iter().map(|flag| (*flag).to_owned()));
    Container {
        name: name.to_owned(),
        args: Some(args),
        // The agent still holds these ports.
        ports: None,
        liveness_probe: None,
        readiness_probe: None,
        ..agent.clone()
    }
}

/// Waits until all nodes are detached, or none has made progress for `timeout`.
/// Returns the DaemonSet's desired number of nodes, or 0 if that is unknown.
async fn wait(
    sets: &Api<DaemonSet>,
    pods: &Api<Pod>,
    timeout: Duration,
    nodes: &mut Nodes,
) -> anyhow::Result<usize> {
    let started_at = Instant::now();
    // Progress restarts the timeout, because a large cluster creates its pods gradually.
    let mut progressed_at = started_at;
    loop {
        let polled_at = Instant::now();
        let (wanted, current_pods) = match detach_pods(sets, pods).await {
            Err(error) if progressed_at.elapsed() > timeout => return Err(error),
            // The API server may be briefly unavailable.
            Err(_) => {
                sleep(POLL_INTERVAL).await;
                continue;
            }
            Ok(listed) => listed,
        };
        for pod in current_pods {
            let Some(node) = node_of(&pod) else { continue };
            let stage = if is_ready(&pod) { Stage::Clean } else { Stage::Replaced };
            let has_progressed = nodes.advance(&node, stage);
            if !has_progressed {
                continue;
            }
            progressed_at = Instant::now();
            if stage == Stage::Clean {
                print_line(format_args!("{node}: detached"))?;
            }
        }
        let are_all_detached = wanted.is_some_and(|wanted| nodes.are_clean(wanted));
        let is_scheduled =
            wanted.is_some_and(|wanted| wanted > 0) || started_at.elapsed() > SCHEDULING_TIMEOUT;
        if (are_all_detached && is_scheduled) || progressed_at.elapsed() > timeout {
            if wanted.is_none() && nodes.is_empty() {
                bail!(
                    "the DaemonSet controller has not processed DaemonSet {DETACH_DAEMON_SET}: check kube-controller-manager"
                );
            }
            return Ok(wanted.unwrap_or_default());
        }
        // Poll less often if listing is slow, as it is with thousands of pods.
        sleep(POLL_INTERVAL.max(polled_at.elapsed() * POLL_BACKOFF_FACTOR)).await;
    }
}

/// Returns the desired number of detach pods, if the controller has reported it, and the existing pods.
async fn detach_pods(sets: &Api<DaemonSet>, pods: &Api<Pod>) -> anyhow::Result<(Option<usize>, Vec<Pod>)> {
    let status = sets.get(DETACH_DAEMON_SET).await.context("reading DaemonSet sluice-detach")?.status;
    let wanted = match status {
        Some(status) if status.observed_generation.is_some() => {
            Some(status.desired_number_scheduled as usize)
        }
        _ => None,
    };
    Ok((wanted, pods_of(pods, "detach").await?))
}

/// Waits until the operator, which keeps running, no longer reports any policy as Ready.
async fn wait_for_status(client: &Client) -> anyhow::Result<()> {
    let started_at = Instant::now();
    while has_ready_policy(client).await? {
        if started_at.elapsed() > STATUS_TIMEOUT {
            print_line("the operator has not reported the detached nodes, so policy statuses may be stale")?;
            break;
        }
        sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

async fn has_ready_policy(client: &Client) -> anyhow::Result<bool> {
    let filters = list::<XdpFilter>(Api::all(client.clone())).await.context("reading XdpFilters")?;
    let balancers =
        list::<XdpLoadBalancer>(Api::all(client.clone())).await.context("reading XdpLoadBalancers")?;

    let of_filters = filters.iter().flat_map(|filter| &filter.status).flat_map(|status| &status.conditions);
    let of_balancers =
        balancers.iter().flat_map(|balancer| &balancer.status).flat_map(|status| &status.conditions);
    let is_ready =
        |condition: &Condition| condition.type_ == condition_type::READY && condition.status == "True";
    Ok(of_filters.chain(of_balancers).any(is_ready))
}

/// A kind whose CRD was deleted has no objects.
async fn list<K: Clone + Debug + DeserializeOwned>(api: Api<K>) -> kube::Result<Vec<K>> {
    match api.list(&ListParams::default()).await {
        Err(kube::Error::Api(status)) if status.code == NOT_FOUND => Ok(Vec::new()),
        listed => Ok(listed?.items),
    }
}
