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
    let ended = follow(config, started, stop).await;
    tokio::task::spawn_blocking(move || thread.join()).await?.ok().context("the datapath thread panicked")?;
    ended
}

async fn follow(config: Config, started: Started, stop: CancellationToken) -> anyhow::Result<()> {
    let (now, changes) = watch_interfaces().await.context("watching this node's interfaces")?;
    let shard_store = Arc::new(DiskShardStore::new(started.store.clone()));
    let wired = channels(&config, changes, shard_store.clone());
    let set_prefixes = config.set_prefixes.unwrap_or_else(capabilities::set_prefixes);
    let client = client_config(&config, &started, set_prefixes);
    let vault = Arc::new(DiskIdentityStore(started.store.clone()));
    let (datapath, store) = (started.datapath.clone(), started.store.clone());
    let (plan, has_booted) = (wired.outputs.plan.subscribe(), started.has_booted);
    let steering = Steering::open(&datapath, store.clone()).await?;
    let registrations = sockets::serve(config.state.clone(), steering.maps());
    // The engine publishes the restored plan. A task that started earlier would act on an empty one.
    let engine = Engine::new(started, shard_store, &now, set_prefixes, wired.outputs, steering).await;
    let engine = engine.with_challenge_budget(config.challenges_per_second);

    let mut parts = JoinSet::<anyhow::Result<()>>::new();
    let _readiness = AbortOnDropHandle::new(tokio::spawn(readiness::announce(
        wired.http.applied.clone(),
        config.first_plan_timeout,
    )));
    if let Some(address) = config.metrics {
        let (view, stop) = (wired.http, stop.clone());
        parts.spawn(async move {
            http::serve(listen_when_free(address).await, view, stop).await.context("serving metrics")
        });
    }
    parts.spawn(registrations);
    let bans = BanHistory::open(store.clone());
    parts.spawn(bans.clone().follow(datapath.clone(), plan.clone()));
    let mut speaker = wired.balancer.spawn(&mut parts, &config, &datapath, store, has_booted)?;
    parts.spawn(wired.checker.run(datapath.clone(), bans));
    parts.spawn(wired.capturer.run(datapath.clone()));
    let batches = wired.sampler.traffic_batches.clone();
    parts.spawn(
        DropSampler::new(datapath.clone(), plan.clone(), batches, config.log_drops).run(wired.sampling),
    );
    parts.spawn(pause::follow(config.state.clone(), datapath.clone(), wired.traffic_lease.reapply.clone()));
    let defences = datapath.call(|datapath| datapath.defences().clone()).await?;
    let sampler = Sampler::new(defences, Netlink::open()?, wired.sampler);
    parts.spawn(sampler.run(
        datapath.clone(),
        plan,
        wired.traffic_lease.is_watched.subscribe(),
        wired.traffic_lease.reapply.clone(),
    ));
    parts.spawn(wired.traffic_lease.run(datapath));
    parts.spawn(async move { Ok(sluice_client::run(client, vault, wired.client).await?) });
    let ended = tokio::select! {
        ended = engine.run(wired.inputs, stop.clone()) => ended,
        Some(part) = parts.join_next() => part.context("an agent task panicked").flatten(),
        ended = &mut speaker => ended.context("the BGP speaker panicked"),
    };
    parts.shutdown().await;
    if !speaker.is_finished() {
        _ = tokio::time::timeout(SPEAKER_SHUTDOWN, speaker).await;
    }
    tracing::info!("the agent is shutting down; policies stay enforced");
    ended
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

fn channels(config: &Config, changes: mpsc::Receiver<Changes>, shards: Arc<DiskShardStore>) -> Channels {
    let (applied, held_port) = watch::channel(AppliedVersion::default());
    let (verdicts, verdicts_port) = watch::channel(v1::Verdicts::default());
    let (telemetry, telemetry_port) = watch::channel(Telemetry::default());
    let (plan, plan_port) = watch::channel(Arc::default());
    let (paths, path_changes) = watch::channel(());
    let (view, view_port) = watch::channel(Arc::default());
    let (announced, announced_port) = watch::channel(BTreeSet::new());
    let (routed, routed_port) = watch::channel(BTreeSet::new());
    let network = Arc::<Notify>::default();
    let (received, sent) = (Arc::<AtomicU64>::default(), Arc::<AtomicU64>::default());
    let watchdog = Watchdog::default();
    // A capacity of one makes the stream wait while the engine is busy with an update.
    let (updates_port, updates) = mpsc::channel(1);
    let (dialling_port, dialling) = mpsc::channel(1);
    let (link, link_port) = watch::channel(LinkState::default());
    let (health, found) = watch::channel(Vec::new());
    let (sampling_port, sampling) = watch::channel(v1::SampleRequest::default());
    let (heard_port, last_heartbeat) = watch::channel(Instant::now());
    let (turn_port, granted_turn) = watch::channel(None);
    let (samples, samples_port) = mpsc::channel(SAMPLE_BATCHES);
    let (flows, flows_port) = mpsc::channel(SAMPLE_BATCHES);
    let (sampler_stats, sampler) = watch::channel(SamplerStats::default());
    let (capture, leases) = watch::channel(v1::CaptureLease::default());
    let (batches, captured) = mpsc::channel(1);
    let (reapply_port, reapply) = mpsc::channel(1);
    let (are_mitigations_needed, mitigations_port) = watch::channel(false);
    let ((check_steps, steps), (observed, observations)) =
        (mpsc::channel(MAX_STEPS), mpsc::channel(MAX_STEPS));
    let is_loading_mitigation = watch::Sender::new(false);
    let tunnels = watch::Sender::default();
    Channels {
        checker: TrafficChecker { steps, observed, view: view_port.clone(), tunnels: tunnels.subscribe() },
        sampler: SamplerChannels {
            batches: flows,
            is_loading_mitigation: is_loading_mitigation.subscribe(),
            traffic_batches: samples,
            stats: sampler_stats,
            link: link_port.clone(),
            are_mitigations_needed,
        },
        traffic_lease: TrafficLease {
            requests: sampling.clone(),
            reapply: reapply_port.clone(),
            is_watched: watch::Sender::new(false),
        },
        capturer: Capturer { leases, batches, reapply: reapply_port },
        balancer: BalancerTasks {
            plan: plan_port.clone(),
            view: view_port,
            path_changes,
            link: link_port.clone(),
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
            health: found,
            last_heartbeat,
            granted_turn,
            are_mitigations_needed: mitigations_port,
            report_interval: config.report_interval,
            watchdog: watchdog.clone(),
        },
        http: HttpState {
            telemetry: telemetry_port.clone(),
            plan: plan_port,
            applied: held_port.clone(),
            verdicts: verdicts_port.clone(),
            link: link_port,
            received: received.clone(),
            sent: sent.clone(),
            watchdog,
            sampler,
            announced: announced_port,
            routed: routed_port,
        },
        client: ClientChannels {
            applied: held_port,
            verdicts: verdicts_port,
            telemetry: telemetry_port,
            updates: updates_port,
            shards,
            dialling: dialling_port,
            link,
            received,
            sent,
            network,
            sampling: sampling_port,
            last_heartbeat: heard_port,
            granted_turn: turn_port,
            samples: samples_port,
            flows: flows_port,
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
