//! `kubectl sluice detach`: replaces the agents with pods that remove Sluice from their nodes.

mod nodes;
mod pods;
mod services;
mod uninstall;

use std::collections::BTreeMap;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, bail};
use k8s_openapi::api::apps::v1::DaemonSet;
use k8s_openapi::api::core::v1::{Container, EnvVar, Pod, PodSpec};
use kube::Client;
use kube::api::{Api, DeleteParams, ListParams, ObjectMeta, PostParams};
use sluice_crds::{Condition, XdpFilter, XdpLoadBalancer, condition_type};
use tokio::time::{Instant, sleep};

use crate::args::{Connection, Detach};
use crate::connect::{cluster_client, names_directory};
use crate::output::print_line;
use nodes::{Nodes, Stage};
use pods::{COMPONENT, POLL, is_ready, node_of, pods_of};

const AGENT: &str = "sluice-agent";
const DETACH: &str = "sluice-detach";
/// How long to wait before trusting a DaemonSet status that counts no nodes.
const SCHEDULING_TIMEOUT: Duration = Duration::from_secs(10);
/// How long to wait for the operator to report that no policy is Ready.
const STATUS_TIMEOUT: Duration = Duration::from_secs(15);
/// Further nodes derive their turns from their names, which keeps the pods small.
const MAX_ORDERED: usize = 100;

pub async fn run(connection: &Connection, args: &Detach) -> anyhow::Result<ExitCode> {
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
    let known = pods_of(&pods, "agent").await?;
    known.iter().filter_map(node_of).for_each(|node| _ = nodes.reach(&node, Stage::Enforces));
    // Without an uninstall, the command may be ending an outage, so no node waits.
    let turns = if args.uninstall { turns(&nodes, args.timeout) } else { Vec::new() };
    if !replace_agents(&sets, &turns).await? {
        // The user may have detached the nodes before uninstalling the Helm release.
        if args.ignore_unreached {
            print_line(format_args!("no agents in namespace {namespace}: nothing to detach"))?;
            return Ok(ExitCode::SUCCESS);
        }
        bail!("no DaemonSet {AGENT} in namespace {namespace}: is the chart installed there?");
    }
    // An error leaves the detach DaemonSet in place, so that the next attempt can continue with it.
    let wanted = wait(&sets, &pods, args.timeout, &mut nodes).await?;
    if args.uninstall {
        // The DaemonSet is removed afterwards, so that a second attempt can still tell which nodes are detached.
        uninstall::finish(&client, namespace, &nodes).await?;
    }
    remove(&sets, DETACH).await?;
    if !args.uninstall {
        wait_for_status(&client).await?;
    }
    let Some(unreached) = nodes.unreached(wanted) else {
        print_line("every node has detached")?;
        return Ok(ExitCode::SUCCESS);
    };
    print_line(format_args!("unreachable nodes that still enforce their last plan: {unreached}"))?;
    print_line(
        "run this on each of them after its Sluice pods have stopped: rm -r /sys/fs/bpf/sluice /var/lib/sluice-agent",
    )?;
    Ok(if args.ignore_unreached { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Returns the variables that stagger the nodes' link resets. The last turn begins before the wait for progress times out.
fn turns(nodes: &Nodes, timeout: Duration) -> Vec<EnvVar> {
    let order = Vec::from_iter(nodes.detached().into_keys().take(MAX_ORDERED)).join(",");
    let spread = format!("{}s", timeout.as_secs() * 5 / 6);
    let variable =
        |(name, value): (&str, _)| EnvVar { name: name.to_owned(), value: Some(value), value_from: None };
    [("SLUICE_DETACH_ORDER", order), ("SLUICE_DETACH_SPREAD", spread)].map(variable).into()
}

/// Replaces the agents' DaemonSet with the detach DaemonSet. Returns false if neither exists.
async fn replace_agents(sets: &Api<DaemonSet>, turns: &[EnvVar]) -> anyhow::Result<bool> {
    let Some(agents) = sets.get_opt(AGENT).await.context("reading DaemonSet sluice-agent")? else {
        // An earlier attempt may have been interrupted after it removed the agents.
        return Ok(sets.get_opt(DETACH).await?.is_some());
    };
    remove(sets, DETACH).await?;
    sets.create(&PostParams::default(), &detach_daemon_set(agents, turns)?)
        .await
        .context("creating DaemonSet sluice-detach")?;
    remove(sets, AGENT).await?;
    Ok(true)
}

async fn remove(sets: &Api<DaemonSet>, name: &str) -> anyhow::Result<()> {
    match sets.delete(name, &DeleteParams::background()).await {
        Ok(_) => Ok(()),
        Err(kube::Error::Api(status)) if status.code == 404 => Ok(()),
        Err(error) => Err(error).with_context(|| format!("deleting DaemonSet {name}")),
    }
}

/// Derives the detach DaemonSet from the agents' DaemonSet. Each pod becomes Ready once its node is detached.
fn detach_daemon_set(agents: DaemonSet, turns: &[EnvVar]) -> anyhow::Result<DaemonSet> {
    let mut spec = agents.spec.with_context(|| format!("DaemonSet {AGENT} has no spec"))?;
    let labels = BTreeMap::from([(COMPONENT.to_owned(), "detach".to_owned())]);
    spec.selector.match_labels = Some(labels.clone());
    let metadata = spec.template.metadata.get_or_insert_default();
    metadata.labels.get_or_insert_default().extend(labels.clone());
    let pod = spec.template.spec.as_mut().context("the agents' pods have no spec")?;
    let agent = pod.containers.first().context("the agents' pods have no container")?;
    let flags: Vec<String> = agent
        .args
        .iter()
        .flatten()
        .filter(|flag| flag.starts_with("--state=") || flag.starts_with("--bpffs="))
        .cloned()
        .collect();
    let command = |name: &str, more: &[&str]| {
        let words = ["detach".to_owned()].into_iter().chain(flags.clone());
        Container {
            name: name.to_owned(),
            args: Some(words.chain(more.iter().map(|word| (*word).to_owned())).collect()),
            // The agent still holds these ports.
            ports: None,
            liveness_probe: None,
            readiness_probe: None,
            ..agent.clone()
        }
    };
    let (mut first, then) = (command("detach", &["--wait=5m", "--forget"]), command("done", &["--stay"]));
    first.env.get_or_insert_default().extend_from_slice(turns);
    *pod = PodSpec { init_containers: Some(vec![first]), containers: vec![then], ..pod.clone() };
    let metadata =
        ObjectMeta { name: Some(DETACH.to_owned()), labels: Some(labels), ..ObjectMeta::default() };
    Ok(DaemonSet { metadata, spec: Some(spec), status: None })
}

/// Waits until all nodes are detached, or none has made progress for `timeout`.
/// Returns the DaemonSet's desired number of nodes, or 0 if that is unknown.
async fn wait(
    sets: &Api<DaemonSet>,
    pods: &Api<Pod>,
    timeout: Duration,
    nodes: &mut Nodes,
) -> anyhow::Result<usize> {
    let begun = Instant::now();
    // Progress restarts the timeout, because a large cluster creates its pods gradually.
    let mut progressed_at = begun;
    loop {
        let polled_at = Instant::now();
        let (wanted, found) = match detach_pods(sets, pods).await {
            Err(error) if progressed_at.elapsed() > timeout => return Err(error),
            // The API server may be briefly unavailable.
            Err(_) => {
                sleep(POLL).await;
                continue;
            }
            Ok(seen) => seen,
        };
        for pod in found {
            let Some(node) = node_of(&pod) else { continue };
            let stage = if is_ready(&pod) { Stage::Clean } else { Stage::Replaced };
            if !nodes.reach(&node, stage) {
                continue;
            }
            progressed_at = Instant::now();
            if stage == Stage::Clean {
                print_line(format_args!("{node}: detached"))?;
            }
        }
        let all = wanted.is_some_and(|wanted| nodes.are_clean(wanted));
        let placed = wanted.is_some_and(|wanted| wanted > 0) || begun.elapsed() > SCHEDULING_TIMEOUT;
        if (all && placed) || progressed_at.elapsed() > timeout {
            return match wanted {
                None if nodes.is_empty() => bail!(
                    "the DaemonSet controller has not processed DaemonSet {DETACH}: check kube-controller-manager"
                ),
                wanted => Ok(wanted.unwrap_or_default()),
            };
        }
        // Poll less often if listing is slow, as it is with thousands of pods.
        sleep(POLL.max(polled_at.elapsed() * 5)).await;
    }
}

/// Returns the desired number of detach pods, if the controller has reported it, and the existing pods.
async fn detach_pods(sets: &Api<DaemonSet>, pods: &Api<Pod>) -> anyhow::Result<(Option<usize>, Vec<Pod>)> {
    let status = sets.get(DETACH).await.context("reading DaemonSet sluice-detach")?.status;
    let wanted = status.filter(|status| status.observed_generation.is_some());
    Ok((wanted.map(|status| status.desired_number_scheduled as usize), pods_of(pods, "detach").await?))
}

/// Waits until the operator, which keeps running, no longer reports any policy as Ready.
async fn wait_for_status(client: &Client) -> anyhow::Result<()> {
    let (filters, balancers) =
        (Api::<XdpFilter>::all(client.clone()), Api::<XdpLoadBalancer>::all(client.clone()));
    let begun = Instant::now();
    loop {
        let everything = ListParams::default();
        let filters = filters.list(&everything).await.context("reading XdpFilters")?;
        let balancers = balancers.list(&everything).await.context("reading XdpLoadBalancers")?;
        let filters = filters.items.iter().filter_map(|filter| filter.status.as_ref());
        let balancers = balancers.items.iter().filter_map(|balancer| balancer.status.as_ref());
        let mut conditions =
            filters.map(|status| &status.conditions).chain(balancers.map(|status| &status.conditions));
        if !conditions.any(|conditions| is_true(conditions, condition_type::READY)) {
            return Ok(());
        }
        if begun.elapsed() > STATUS_TIMEOUT {
            println!("the operator has not reported the detached nodes, so policy statuses may be stale");
            return Ok(());
        }
        sleep(POLL).await;
    }
}

fn is_true(conditions: &[Condition], kind: &str) -> bool {
    conditions.iter().any(|condition| condition.type_ == kind && condition.status == "True")
}
