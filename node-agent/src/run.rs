//! Starts the agent's tasks and connects them with channels.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use anyhow::Context;
use futures::future::BoxFuture;
use sluice_client::{AppliedVersion, ClientChannels, Intervals, LinkState, Telemetry};
use sluice_netdev::{Changes, Netlink, watch as watch_interfaces};
use sluice_proto::v1;
use sluice_telemetry::{Watchdog, listen_when_free};
use tokio::sync::{Notify, mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use crate::Config;
use crate::balancer::BalancerTasks;
use crate::capture::Capturer;
use crate::engine::{Engine, Inputs, Outputs, Started};
use crate::host::capabilities;
use crate::http::{self, HttpState};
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
/// The privileges, the BPF file system or the state directory are unusable, or an essential task has failed.
#[inline(never)]
pub fn run(config: Config, stop: CancellationToken) -> BoxFuture<'static, anyhow::Result<()>> {
    // The body of a public `async fn` is compiled again in each crate that calls it. A boxed future is compiled only here.
    Box::pin(run_until_stopped(config, stop))
}

async fn run_until_stopped(config: Config, stop: CancellationToken) -> anyhow::Result<()> {
    let (started, thread) = start(&config).await?;
    // The store's lock keeps the next agent away from the pins until the datapath thread has ended.
    let _store = started.store.clone();
    let result = follow(config, started, stop).await;
    tokio::task::spawn_blocking(move || thread.join()).await?.ok().context("the datapath thread panicked")?;
    result
}

async fn follow(config: Config, started: Started, stop: CancellationToken) -> anyhow::Result<()> {
    let (snapshot, changes) = watch_interfaces().await.context("watching this node's interfaces")?;
    let shard_store = Arc::new(DiskShardStore::new(started.store.clone()));
    let channels = create_channels(&config, changes, shard_store.clone());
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
        channels.http.applied.clone(),
        config.first_plan_timeout,
    )));
    if let Some(address) = config.metrics {
        let state = channels.http;
        let stop = stop.clone();
        tasks.spawn(async move {
            http::serve(listen_when_free(address).await, state, stop).await.context("serving metrics")
        });
    }
    tasks.spawn(registrations);

    let bans = BanHistory::open(store.clone());
    tasks.spawn(bans.clone().follow(datapath.clone(), plan.clone()));
    let mut speaker = channels.balancer.spawn(&mut tasks, &config, &datapath, store, has_booted)?;
    tasks.spawn(channels.checker.run(datapath.clone(), bans));
    tasks.spawn(channels.capturer.run(datapath.clone()));

    let batches = channels.sampler.traffic_batches.clone();
    tasks.spawn(
        DropSampler::new(datapath.clone(), plan.clone(), batches, config.log_drops).run(channels.sampling),
    );
    tasks.spawn(pause::follow(
        config.state.clone(),
        datapath.clone(),
        channels.traffic_lease.reapply.clone(),
    ));

    let defences = datapath.call(|datapath| datapath.defences().clone()).await?;
    let sampler = Sampler::new(defences, Netlink::open()?, channels.sampler);
    tasks.spawn(sampler.run(
        datapath.clone(),
        plan,
        channels.traffic_lease.is_watched.subscribe(),
        channels.traffic_lease.reapply.clone(),
    ));
    tasks.spawn(channels.traffic_lease.run(datapath));
    tasks.spawn(async move { Ok(sluice_client::run(client, identity_store, channels.client).await?) });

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

struct Channels {
    outputs: Outputs,
    inputs: Inputs,
    client: ClientChannels,
    http: HttpState,
    balancer: BalancerTasks,
    capturer: Capturer,
    checker: TrafficChecker,
    traffic_lease: TrafficLease,
    sampling: watch::Receiver<v1::SampleRequest>,
    sampler: SamplerChannels,
}

fn create_channels(
    config: &Config,
    changes: mpsc::Receiver<Changes>,
    shards: Arc<DiskShardStore>,
) -> Channels {
    let (applied, applied_rx) = watch::channel(AppliedVersion::default());
    let (verdicts, verdicts_rx) = watch::channel(v1::Verdicts::default());
    let (telemetry, telemetry_rx) = watch::channel(Telemetry::default());
    let (plan, plan_rx) = watch::channel(Arc::default());
    let (paths, path_changes) = watch::channel(());
    let (view, view_rx) = watch::channel(Arc::default());
    let (announced, announced_rx) = watch::channel(BTreeSet::new());
    let (routed, routed_rx) = watch::channel(BTreeSet::new());

    let network = Arc::<Notify>::default();
    let received = Arc::<AtomicU64>::default();
    let sent = Arc::<AtomicU64>::default();
    let watchdog = Watchdog::default();

    // A capacity of one makes the stream wait while the engine is busy with an update.
    let (updates_tx, updates) = mpsc::channel(1);
    let (dialling_tx, dialling) = mpsc::channel(1);
    let (link, link_rx) = watch::channel(LinkState::default());
    let (health, health_rx) = watch::channel(Vec::new());
    let (sampling_tx, sampling) = watch::channel(v1::SampleRequest::default());
    let (last_heartbeat_tx, last_heartbeat) = watch::channel(Instant::now());
    let (granted_turn_tx, granted_turn) = watch::channel(None);
    let (samples, samples_rx) = mpsc::channel(SAMPLE_BATCHES);
    let (flows, flows_rx) = mpsc::channel(SAMPLE_BATCHES);
    let (sampler_stats, sampler) = watch::channel(SamplerStats::default());
    let (capture, leases) = watch::channel(v1::CaptureLease::default());
    let (batches, captured) = mpsc::channel(1);
    let (reapply_tx, reapply) = mpsc::channel(1);
    let (are_mitigations_needed, are_mitigations_needed_rx) = watch::channel(false);
    let (check_steps, steps) = mpsc::channel(MAX_STEPS);
    let (observed, observations) = mpsc::channel(MAX_STEPS);
    let is_loading_mitigation = watch::Sender::new(false);
    let tunnels = watch::Sender::default();

    Channels {
        checker: TrafficChecker { steps, observed, view: view_rx.clone(), tunnels: tunnels.subscribe() },
        sampler: SamplerChannels {
            batches: flows,
            is_loading_mitigation: is_loading_mitigation.subscribe(),
            traffic_batches: samples,
            stats: sampler_stats,
            link: link_rx.clone(),
            are_mitigations_needed,
        },
        traffic_lease: TrafficLease {
            requests: sampling.clone(),
            reapply: reapply_tx.clone(),
            is_watched: watch::Sender::new(false),
        },
        capturer: Capturer { leases, batches, reapply: reapply_tx },
        balancer: BalancerTasks {
            plan: plan_rx.clone(),
            view: view_rx,
            path_changes,
            link: link_rx.clone(),
            health,
            telemetry: telemetry.clone(),
            announced,
            routed,
            tunnels,
        },
        outputs: Outputs {
            is_loading_mitigation,
            applied,
            verdicts,
            telemetry,
            plan,
            view,
            paths,
            network: network.clone(),
        },
        inputs: Inputs {
            updates,
            dialling,
            changes,
            reapply,
            health: health_rx,
            last_heartbeat,
            granted_turn,
            are_mitigations_needed: are_mitigations_needed_rx,
            report_interval: config.report_interval,
            watchdog: watchdog.clone(),
        },
        http: HttpState {
            telemetry: telemetry_rx.clone(),
            plan: plan_rx,
            applied: applied_rx.clone(),
            verdicts: verdicts_rx.clone(),
            link: link_rx,
            received: received.clone(),
            sent: sent.clone(),
            watchdog,
            sampler,
            announced: announced_rx,
            routed: routed_rx,
        },
        client: ClientChannels {
            applied: applied_rx,
            verdicts: verdicts_rx,
            telemetry: telemetry_rx,
            updates: updates_tx,
            shards,
            dialling: dialling_tx,
            link,
            received,
            sent,
            network,
            sampling: sampling_tx,
            last_heartbeat: last_heartbeat_tx,
            granted_turn: granted_turn_tx,
            samples: samples_rx,
            flows: flows_rx,
            capture,
            captured,
            check_steps,
            observations,
        },
        sampling,
    }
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
