//! Starts the agent's tasks and connects them with channels.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use anyhow::Context;
use futures::future::BoxFuture;
use sluice_client::{AppliedVersion, ClientChannels, Intervals, LinkState, Telemetry};
use sluice_netdev::{Changes, Netlink, watch as watch_interfaces};
use sluice_plan::NodePlan;
use sluice_proto::v1;
use sluice_telemetry::{Watchdog, listen_when_free};
use tokio::sync::{Notify, mpsc, oneshot, watch};
use tokio::task::JoinSet;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use crate::Config;
use crate::balancer::BalancerTasks;
use crate::capture::Capturer;
use crate::datapath_thread::DatapathHandle;
use crate::engine::{Engine, Inputs, Outputs, Started};
use crate::host::capabilities;
use crate::http::{self, HttpState, trusted_networks};
use crate::rate_bans::history::BanHistory;
use crate::report::drop_samples::DropSampler;
use crate::sampler::{Sampler, SamplerChannels, SamplerStats, TrafficLease};
use crate::startup::start;
use crate::steering::{Steering, sockets};
use crate::storage::identity_store::DiskIdentityStore;
use crate::storage::shard_store::DiskShardStore;
use crate::traffic_check::{MAX_STEPS, TrafficChecker};
use crate::{pause, readiness};

/// Batches of samples that wait for the stream.
const SAMPLE_BATCHES: usize = 8;

/// The longest wait for the BGP speaker's last messages.
const SPEAKER_SHUTDOWN: std::time::Duration = std::time::Duration::from_secs(2);

/// Runs the agent until `stop`. It opens the store, restores the confirmed plan, and then follows the operator, the interfaces
/// and the backends. Policies stay enforced after it returns, whatever the reason.
///
/// # Errors
/// The privileges or the BPF file system are unusable, another agent has the state directory, or an essential task has failed.
#[inline(never)]
pub fn run(config: Config, stop: CancellationToken) -> BoxFuture<'static, anyhow::Result<()>> {
    // The body of a public `async fn` is compiled again in each crate that calls it. A boxed future is compiled only here.
    Box::pin(run_until_stopped(config, stop))
}

async fn run_until_stopped(config: Config, stop: CancellationToken) -> anyhow::Result<()> {
    let (started, thread) = start(&config).await?;
    // The store's lock keeps the next agent away from the pins until the datapath thread has ended.
    let _store = started.store.clone();
    let result = run_tasks(config, started, stop).await;
    tokio::task::spawn_blocking(move || thread.join()).await?.ok().context("the datapath thread panicked")?;
    result
}

/// Starts the engine and all other tasks. Returns when `signalled` is cancelled or any of them ends.
async fn run_tasks(config: Config, started: Started, signalled: CancellationToken) -> anyhow::Result<()> {
    // The tasks go on while the node hands its VIPs over.
    let stop = CancellationToken::new();
    let (snapshot, changes) = watch_interfaces().await.context("watching this node's interfaces")?;
    let shard_store = Arc::new(DiskShardStore::new(started.store.clone()));
    let channels = create_channels(&config, changes, shard_store.clone());
    channels.client.trusted_networks.send_replace(trusted_networks::restore(&started.store));
    let http_state = channels.http_state(&config);
    let set_prefixes = config.set_prefixes.unwrap_or_else(capabilities::set_prefixes);
    let client = client_config(&config, &started, set_prefixes);
    let identity_store = Arc::new(DiskIdentityStore(started.store.clone()));
    let datapath = started.datapath.clone();
    let store = started.store.clone();
    let has_booted = started.has_booted;
    let plan = channels.outputs.plan.subscribe();

    let steering = Steering::open(&datapath, store.clone()).await?;
    let registrations = sockets::serve(config.state.clone(), steering.maps());
    // The engine publishes the restored plan. A task that started earlier would act on an empty one.
    let engine = Engine::new(started, shard_store, &snapshot, set_prefixes, channels.outputs, steering).await;
    let engine = engine.with_challenge_budget(config.challenges_per_second);

    let mut tasks = JoinSet::<anyhow::Result<()>>::new();
    let _readiness = AbortOnDropHandle::new(tokio::spawn(readiness::announce(
        http_state.applied.clone(),
        config.first_plan_timeout,
    )));
    if let Some(address) = config.metrics {
        let stop = stop.clone();
        tasks.spawn(async move {
            http::serve(listen_when_free(address).await, http_state, stop).await.context("serving metrics")
        });
    }
    tasks.spawn(trusted_networks::keep_stored(store.clone(), channels.client.trusted_networks.subscribe()));
    tasks.spawn(registrations);

    let bans = BanHistory::open(store.clone());
    tasks.spawn(bans.clone().follow(datapath.clone(), plan.clone()));
    let departure = channels.balancer.departure()?;
    let mut speaker = channels.balancer.spawn(&mut tasks, &config, &datapath, store, has_booted)?;
    tasks.spawn(channels.checker.run(datapath.clone(), bans));
    tasks.spawn(channels.capturer.run(datapath.clone()));

    spawn_sampling_tasks(&mut tasks, &config, datapath, plan, channels.sampling).await?;
    tasks.spawn(async move { Ok(sluice_client::run(client, identity_store, channels.client).await?) });

    let stopping = stop.clone();
    let _departure = AbortOnDropHandle::new(tokio::spawn(async move {
        departure.run(signalled).await;
        stopping.cancel();
    }));

    let result = tokio::select! {
        result = engine.run(channels.inputs, stop.clone()) => result,
        Some(task) = tasks.join_next() => task.context("an agent task panicked").flatten(),
        result = &mut speaker => result.context("the BGP speaker panicked"),
    };
    tasks.shutdown().await;
    if !speaker.is_finished() {
        _ = tokio::time::timeout(SPEAKER_SHUTDOWN, speaker).await;
    }
    tracing::info!("the agent is shutting down; policies stay enforced");
    result
}

/// Starts the tasks that sample drops and flows, and the one that pauses automatic dropping.
async fn spawn_sampling_tasks(
    tasks: &mut JoinSet<anyhow::Result<()>>,
    config: &Config,
    datapath: DatapathHandle,
    plan: watch::Receiver<Arc<NodePlan>>,
    channels: SamplingChannels,
) -> anyhow::Result<()> {
    let SamplingChannels { requests, sampler: sampler_channels, traffic_lease } = channels;
    let reapply = traffic_lease.reapply.clone();

    let batches = sampler_channels.traffic_batches.clone();
    let drop_sampler = DropSampler::new(datapath.clone(), plan.clone(), batches, config.log_drops);
    tasks.spawn(drop_sampler.run(requests));
    tasks.spawn(pause::follow(config.state.clone(), datapath.clone(), reapply.clone()));

    let defences = datapath.call(|datapath| datapath.defences().clone()).await?;
    let sampler = Sampler::new(defences, Netlink::open()?, sampler_channels);
    tasks.spawn(sampler.run(datapath.clone(), plan, traffic_lease.is_watched.subscribe(), reapply));
    tasks.spawn(traffic_lease.run(datapath));
    Ok(())
}

/// The ends of all channels, grouped by the task that owns them.
struct Channels {
    outputs: Outputs,
    inputs: Inputs,
    client: ClientChannels,
    balancer: BalancerTasks,
    capturer: Capturer,
    checker: TrafficChecker,
    sampling: SamplingChannels,
}

struct SamplingChannels {
    requests: watch::Receiver<v1::SampleRequest>,
    sampler: SamplerChannels,
    traffic_lease: TrafficLease,
}

impl Channels {
    /// Subscribes to the values that the probes and metrics show.
    fn http_state(&self, config: &Config) -> HttpState {
        HttpState {
            metrics_sources: config.metrics_sources.as_slice().into(),
            trusted_networks: self.client.trusted_networks.subscribe(),
            telemetry: self.outputs.telemetry.subscribe(),
            plan: self.outputs.plan.subscribe(),
            applied: self.outputs.applied.subscribe(),
            verdicts: self.outputs.verdicts.subscribe(),
            link: self.client.link.subscribe(),
            received: self.client.received.clone(),
            sent: self.client.sent.clone(),
            watchdog: self.inputs.watchdog.clone(),
            sampler: self.sampling.sampler.stats.subscribe(),
            announced: self.balancer.announced.subscribe(),
            routed: self.balancer.routed.subscribe(),
        }
    }
}

fn create_channels(
    config: &Config,
    changes: mpsc::Receiver<Changes>,
    shards: Arc<DiskShardStore>,
) -> Channels {
    // A capacity of one makes the stream wait while the engine is busy with an update.
    let (updates_tx, updates_rx) = mpsc::channel(1);
    let (dialling_tx, dialling_rx) = mpsc::channel(1);
    let (reapply_tx, reapply_rx) = mpsc::channel(1);
    let (samples_tx, samples_rx) = mpsc::channel(SAMPLE_BATCHES);
    let (flows_tx, flows_rx) = mpsc::channel(SAMPLE_BATCHES);
    let (captured_tx, captured_rx) = mpsc::channel(1);
    let (steps_tx, steps_rx) = mpsc::channel(MAX_STEPS);
    let (observations_tx, observations_rx) = mpsc::channel(MAX_STEPS);

    let outputs = engine_outputs();
    let client = ClientChannels {
        applied: outputs.applied.subscribe(),
        verdicts: outputs.verdicts.subscribe(),
        telemetry: outputs.telemetry.subscribe(),
        updates: updates_tx,
        shards,
        dialling: dialling_tx,
        link: watch::Sender::new(LinkState::default()),
        received: Arc::<AtomicU64>::default(),
        sent: Arc::<AtomicU64>::default(),
        network: outputs.network.clone(),
        sampling: watch::Sender::new(v1::SampleRequest::default()),
        last_heartbeat: watch::Sender::new(Instant::now()),
        granted_turn: watch::Sender::new(0),
        trusted_networks: watch::Sender::default(),
        samples: samples_rx,
        flows: flows_rx,
        capture: watch::Sender::new(v1::CaptureLease::default()),
        captured: captured_rx,
        check_steps: steps_tx,
        observations: observations_rx,
    };
    let balancer = balancer_channels(&outputs, &client);
    let sampling = sampling_channels(&outputs, &client, flows_tx, samples_tx, reapply_tx.clone());
    let capturer = Capturer { leases: client.capture.subscribe(), batches: captured_tx, reapply: reapply_tx };
    let checker = TrafficChecker {
        steps: steps_rx,
        observed: observations_tx,
        view: outputs.view.subscribe(),
        tunnels: balancer.tunnels.subscribe(),
    };
    let inputs = Inputs {
        updates: updates_rx,
        dialling: dialling_rx,
        changes,
        reapply: reapply_rx,
        health: balancer.health.subscribe(),
        last_heartbeat: client.last_heartbeat.subscribe(),
        granted_turn: client.granted_turn.subscribe(),
        are_mitigations_needed: sampling.sampler.are_mitigations_needed.subscribe(),
        report_interval: config.report_interval,
        watchdog: Watchdog::default(),
    };
    Channels { outputs, inputs, client, balancer, capturer, checker, sampling }
}

fn engine_outputs() -> Outputs {
    Outputs {
        is_loading_mitigation: watch::Sender::new(false),
        applied: watch::Sender::new(AppliedVersion::default()),
        verdicts: watch::Sender::new(v1::Verdicts::default()),
        telemetry: watch::Sender::new(Telemetry::default()),
        plan: watch::Sender::new(Arc::default()),
        view: watch::Sender::new(Arc::default()),
        paths: watch::Sender::new(()),
        network: Arc::<Notify>::default(),
    }
}

fn balancer_channels(outputs: &Outputs, client: &ClientChannels) -> BalancerTasks {
    BalancerTasks {
        plan: outputs.plan.subscribe(),
        view: outputs.view.subscribe(),
        path_changes: outputs.paths.subscribe(),
        link: client.link.subscribe(),
        health: watch::Sender::new(Vec::new()),
        telemetry: outputs.telemetry.clone(),
        announced: watch::Sender::new(BTreeSet::new()),
        routed: watch::Sender::new(BTreeSet::new()),
        tunnels: watch::Sender::default(),
        exit: watch::Sender::default(),
    }
}

fn sampling_channels(
    outputs: &Outputs,
    client: &ClientChannels,
    flows: mpsc::Sender<v1::FlowBatch>,
    samples: mpsc::Sender<v1::SampleBatch>,
    reapply: mpsc::Sender<oneshot::Sender<()>>,
) -> SamplingChannels {
    let sampler = SamplerChannels {
        batches: flows,
        is_loading_mitigation: outputs.is_loading_mitigation.subscribe(),
        traffic_batches: samples,
        stats: watch::Sender::new(SamplerStats::default()),
        link: client.link.subscribe(),
        are_mitigations_needed: watch::Sender::new(false),
    };
    let traffic_lease = TrafficLease {
        requests: client.sampling.subscribe(),
        reapply,
        is_watched: watch::Sender::new(false),
    };
    SamplingChannels { requests: client.sampling.subscribe(), sampler, traffic_lease }
}

fn client_config(config: &Config, started: &Started, set_prefixes: u64) -> sluice_client::Config {
    sluice_client::Config {
        node: config.node.clone(),
        operator: config.operator.clone(),
        known: started.operators.clone(),
        published: config.operator_addresses.clone(),
        ca: config.ca.clone(),
        token: config.token.clone(),
        labels: config.labels.clone(),
        version: env!("CARGO_PKG_VERSION").into(),
        boot_id: capabilities::boot_id(),
        capabilities: capabilities::capabilities(set_prefixes),
        intervals: Intervals { report: config.report_interval, ..Intervals::default() },
    }
}
