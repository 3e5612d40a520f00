//! Starts an operator replica by setting up its source, raft store, servers and leader loop.
//!
//! The offline `token` and `recover` commands are also implemented here.

mod mode;

use std::os::fd::AsFd;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use anyhow::Context;
use futures::future::BoxFuture;
use rustls::ServerConfig;
use sluice_checkpoint::Risk;
use sluice_distribute::replicas::{Addresses, AgentEventRouter, Channels, RaftHandler, ReplicationService};
use sluice_distribute::{Captures, CheckSteps, Distributor, Drops, Flows, LARGEST_REQUEST};
use sluice_pki::{Credentials, Directory, NodeName, Tokens, accept, listen, server_tls};
use sluice_proto::OPERATOR_NAME;
use sluice_proto::v1::admin_server::AdminServer;
use sluice_proto::v1::replication_server::ReplicationServer;
use sluice_raft::{Options, Peers, ProposeError, Raft, bootstrap_or_join, has_store};
use sluice_telemetry::{Watchdog, listen_when_free};
use tokio::net::TcpListener;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinSet;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tonic::service::Routes;

use crate::admin::block_history::BlockHistory;
use crate::admin::force_new_cluster::ForceNewCluster;
use crate::admin::service_rates::ServiceRates;
use crate::admin::traffic_history::TrafficHistory;
use crate::admin::{AdminService, LeaderProxy};
use crate::advertise_address::OwnAddress;
use crate::args::{RunArgs, Source};
use crate::fleet_status::FleetStatus;
use crate::http::{self, Readiness};
use crate::leader::LeaderLoop;
use crate::succession::Succession;
use mode::{ModeParts, cluster_parts, directory_parts};

/// The capacity of the queue for all agents' events.
const EVENT_QUEUE: usize = 1024;

/// The longest time for which agents wait for the first plan of a restored store.
const FIRST_PLAN_TIMEOUT: Duration = Duration::from_secs(30);
/// The longest wait for a stopped store to report the reason.
const FAILURE_GRACE: Duration = Duration::from_secs(1);
/// The maximum age and the grace period of a connection during bootstrap. The replica serves only after all of these
/// connections have closed, and no client may delay that.
const BOOTSTRAP_CONNECTION_AGE: Duration = Duration::from_secs(4);

/// This replica's listener, TLS identity and connections to the other replicas.
struct Endpoints {
    listener: TcpListener,
    tls: Arc<ServerConfig>,
    channels: Channels,
    peers: Option<Peers>,
}

/// The handles through which the leader loop exposes its fleet status and its liveness.
struct LeaderHandles {
    fleet_status: watch::Sender<Arc<FleetStatus>>,
    watchdog: Watchdog,
    /// The approximate number of nodes that are traced for each change.
    traced_nodes: usize,
    checkpoint_risk: watch::Receiver<Option<Risk>>,
    is_restored: bool,
}

/// Runs until `stop`, or until the store fails.
///
/// # Errors
/// The source, the CA, the store or the listen address is unusable at startup, or the store fails later.
#[inline(never)]
pub fn run(args: RunArgs, stop: CancellationToken) -> BoxFuture<'static, anyhow::Result<()>> {
    // The body of a public `async fn` is compiled again in each crate that calls it. A boxed future is compiled only here.
    Box::pin(run_until_stopped(args, stop))
}

async fn run_until_stopped(args: RunArgs, stop: CancellationToken) -> anyhow::Result<()> {
    let mut parts = match &args.source {
        Source::Directory(path) => directory_parts(path, &args).await?,
        Source::Kubernetes => cluster_parts(&args, &stop).await?,
    };
    let endpoints = open_endpoints(&args, &parts).await?;
    // The task starts before the store is opened, because new replicas must find each other to create it. It ends with this function.
    let mut publishing = JoinSet::new();
    if let Some(own_address) = parts.own_address.take() {
        publishing.spawn(OwnAddress::keep_published(own_address));
    }

    let (status_sender, fleet_status) = watch::channel(Arc::new(FleetStatus::default()));
    let watchdog = Watchdog::default();
    let lease = match &parts.succession {
        Some(succession) if args.can_move() => Some(succession.lease.clone()),
        _ => None,
    };
    let readiness = Readiness::new(parts.desired.clone(), watchdog.clone(), lease);

    // A separate task answers the probes even while the reconciler is stalled. It ends with this function.
    let mut probes = JoinSet::new();
    let metrics_address = args.metrics;
    let metrics_sources = args.metrics_sources.clone();
    let probed = readiness.clone();
    probes.spawn(async move {
        http::serve(listen_when_free(metrics_address).await, metrics_sources, fleet_status, probed).await
    });

    tokio::select! {
        outcome = run_store(&args, parts, endpoints, &readiness, status_sender, watchdog, stop) => outcome,
        Some(answered) = probes.join_next() => answered?.map_err(Into::into),
    }
}

/// Opens the store, serves it until `stop` or a failure, and shuts it down.
async fn run_store(
    args: &RunArgs,
    mut parts: ModeParts,
    endpoints: Endpoints,
    readiness: &Readiness,
    fleet_status: watch::Sender<Arc<FleetStatus>>,
    watchdog: Watchdog,
    stop: CancellationToken,
) -> anyhow::Result<()> {
    let dir = args.raft_dir();
    let prepared = stop.run_until_cancelled(prepare_store(&dir, &endpoints, parts.succession.take())).await;
    let Some(mut succession) = prepared.transpose()? else { return Ok(()) };

    let writer = succession.as_ref().map(|succession| &succession.writer);
    let (failure_sender, mut failure) = oneshot::channel();
    let options = Options {
        peers: endpoints.peers.clone(),
        before_publish: writer.map(|writer| writer.before_publish()),
        ..Options::new(|reason| {
            // The receiver is gone if the store fails while the operator exits.
            _ = failure_sender.send(reason);
        })
    };
    let handles = LeaderHandles {
        fleet_status,
        watchdog,
        traced_nodes: args.traced_nodes,
        checkpoint_risk: writer.map_or_default(|writer| writer.risk.clone()).subscribe(),
        is_restored: succession.as_ref().is_some_and(|succession| succession.is_restored),
    };
    let raft = Raft::open(&dir, options).await?;
    readiness.opened(raft.clone());

    let outcome = tokio::select! {
        outcome = serve(parts, endpoints, &raft, &dir, handles, stop.clone()) => match outcome {
            Err(error) if is_stopped(&error) => Err(failure_reason(&mut failure).await.unwrap_or(error)),
            outcome => outcome,
        },
        Ok(reason) = &mut failure => Err(ProposeError::Stopped(reason).into()),
        Some(reason) = async { Some(succession.as_mut()?.run(&raft).await) } => Err(reason),
    };

    if outcome.is_ok()
        && let Some(succession) = succession
    {
        succession.end(&raft).await;
    }
    raft.shutdown().await;
    outcome
}

async fn prepare_store(
    dir: &Path,
    endpoints: &Endpoints,
    succession: Option<Succession>,
) -> anyhow::Result<Option<Succession>> {
    bootstrap(dir, endpoints).await?;
    match succession {
        Some(succession) => succession.begin().await,
        None => Ok(None),
    }
}

/// Whether the store has stopped. A caller can see that before the store reports the reason.
fn is_stopped(error: &anyhow::Error) -> bool {
    matches!(error.downcast_ref(), Some(ProposeError::Stopped(_)))
}

async fn failure_reason(failed: &mut oneshot::Receiver<String>) -> Option<anyhow::Error> {
    let reason = timeout(FAILURE_GRACE, failed).await.ok()?.ok()?;
    Some(ProposeError::Stopped(reason).into())
}

async fn open_endpoints(args: &RunArgs, parts: &ModeParts) -> anyhow::Result<Endpoints> {
    let listener = bind(args.listen)?;
    // Agents, the CLI and replicas verify this name wherever they reach the operator; the others are for further clients.
    let names = [args.names.as_slice(), &[OPERATOR_NAME.to_owned()]].concat();
    let authority = parts.authority.clone();
    let credentials = Credentials::new(authority, &names, Credentials::VALIDITY, SystemTime::now)?;
    let addresses =
        Addresses::open(args.data.join("replicas")).with_published(args.operator_addresses.clone());
    let tls = server_tls(credentials.clone())?;
    let channels = Channels::new(credentials, addresses);
    let peers = peers(args, &channels)?;
    Ok(Endpoints { listener, tls, channels, peers })
}

fn peers(args: &RunArgs, channels: &Channels) -> anyhow::Result<Option<Peers>> {
    let Some(own) = args.replica.clone() else { return Ok(None) };
    if !args.replicas.contains(&own) {
        anyhow::bail!("--replica {own} is not one of --replicas {}", args.replicas.join(","));
    }
    Ok(Some(Peers { own, all: args.replicas.clone(), transport: Arc::new(channels.clone()) }))
}

/// Bootstraps or joins the cluster if this replica has no store. Meanwhile it tells the other replicas that it has none.
async fn bootstrap(dir: &Path, endpoints: &Endpoints) -> anyhow::Result<()> {
    let Some(peers) = &endpoints.peers else { return Ok(()) };
    if has_store(dir, &peers.own)? {
        return Ok(());
    }

    let listener = endpoints.listener.as_fd().try_clone_to_owned()?;
    let listener = TcpListener::from_std(listener.into())?;
    let (_inbox_sender, closed) = watch::channel(None);
    let replication = ReplicationServer::new(ReplicationService::new(RaftHandler::WithoutStore, closed));

    let is_founded = CancellationToken::new();
    let mut server = tonic::transport::Server::builder()
        .max_connection_age(BOOTSTRAP_CONNECTION_AGE)
        .max_connection_age_grace(BOOTSTRAP_CONNECTION_AGE);
    let served = server.add_service(replication).serve_with_incoming_shutdown(
        accept(listener, endpoints.tls.clone()),
        is_founded.clone().cancelled_owned(),
    );

    let founded = async {
        let founded = bootstrap_or_join(dir, peers).await;
        // Open connections must close, or they would keep answering that there is no store.
        is_founded.cancel();
        founded
    };
    let (founded, served) = tokio::join!(founded, served);
    founded?;
    Ok(served?)
}

async fn serve(
    parts: ModeParts,
    endpoints: Endpoints,
    raft: &Raft,
    dir: &Path,
    handles: LeaderHandles,
    stop: CancellationToken,
) -> anyhow::Result<()> {
    let LeaderHandles { fleet_status, watchdog, traced_nodes, checkpoint_risk, is_restored } = handles;
    let mut planned = fleet_status.subscribe();
    let (event_sender, agent_events) = mpsc::channel(EVENT_QUEUE);
    let (again_sender, again) = watch::channel(0);
    let (confirm_sender, confirm_deletion) = mpsc::channel(1);
    let (losses_sender, confirm_losses) = mpsc::channel(1);
    let (diagnose, diagnose_requests) = mpsc::channel(1);
    let (inbox_sender, inbox) = watch::channel(None);
    let cluster_id = raft.identity().cluster_id.clone();
    let (decide, decisions) = mpsc::channel(1);
    let drops = Drops::default();
    let flows = Flows::default();
    let captures = Captures::default();
    let check_steps = CheckSteps::default();
    let Endpoints { listener, tls, channels, peers: _ } = endpoints;
    let restart = stop.child_token();
    let block_history = BlockHistory::record(dir, fleet_status.subscribe());
    let (join, tokens, limits) = parts.enrollment.parts(raft);

    let admin = AdminService {
        fleet_status: fleet_status.subscribe(),
        authorizer: parts.authorizer,
        cluster_id: cluster_id.clone(),
        confirm_deletion: confirm_sender,
        confirm_losses: losses_sender,
        diagnose,
        decide,
        raft: raft.clone(),
        force_new_cluster: ForceNewCluster { dir: dir.to_owned(), restart: restart.clone() },
        drops: drops.clone(),
        captures: captures.clone(),
        traffic_checks: crate::admin::TrafficChecks::new(check_steps.clone()),
        history: TrafficHistory::record(fleet_status.subscribe()),
        service_rates: ServiceRates::record(&flows),
        block_history: block_history.clone(),
        join,
        inbox: inbox.clone(),
    };
    let admin = LeaderProxy { local: admin, channels: channels.clone() };

    let distributor = Distributor {
        state: raft.state(),
        cluster_id,
        replica: Arc::new(raft.clone()),
        authority: parts.authority.clone(),
        tokens,
        events: event_sender,
        again,
        drops: drops.clone(),
        flows: flows.clone(),
        captures: captures.clone(),
        check_steps: check_steps.clone(),
        limits,
        clock: SystemTime::now,
    };

    let replication = ReplicationService::new(RaftHandler::Replica(raft.clone()), inbox);
    let admin = AdminServer::new(admin).max_decoding_message_size(LARGEST_REQUEST);
    let routes = Routes::new(admin).add_service(ReplicationServer::new(replication));

    let leader_loop = LeaderLoop {
        raft: raft.clone(),
        relay_transport: Arc::new(channels),
        router: AgentEventRouter::open(agent_events, again_sender),
        drops,
        flows,
        captures,
        check_steps,
        desired: parts.desired,
        relist: parts.relist,
        confirm_deletion,
        confirm_losses,
        exclusivity: parts.exclusivity,
        diagnose_requests,
        decisions,
        checkpoint_risk,
        watchdog,
        traced_nodes,
        inbox: inbox_sender,
        fleet_status,
        writer: Arc::new(parts.writer),
        taint: parts.taint,
        services: parts.services,
        authority: parts.authority,
    };

    tracing::info!(listen = ?listener.local_addr(), replica = %raft.identity(), "serving");
    let distributed = async {
        // A checkpoint that could not be kept current has older plans than the nodes.
        let is_current = planned.wait_for(|status| !is_restored || status.all_known);
        _ = stop.run_until_cancelled(timeout(FIRST_PLAN_TIMEOUT, is_current)).await;
        distributor.serve(listener, tls, routes, restart.clone()).await
    };
    tokio::select! {
        // The leader loop keeps running while the streams drain, so that the agents' final reports are processed.
        done = leader_loop.run() => match done? {},
        distributed = distributed => distributed?,
    }
    block_history.compact();
    if restart.is_cancelled() && !stop.is_cancelled() {
        anyhow::bail!("this replica is forcing a new cluster: start it again");
    }
    Ok(())
}

fn bind(address: std::net::SocketAddr) -> anyhow::Result<TcpListener> {
    listen(address).with_context(|| {
        format!("--listen {address}: the port is in use, or the address does not belong to this host")
    })
}

/// Creates a join token for a node in directory mode, without a running operator.
pub fn token(node: &str, data: &Path) -> anyhow::Result<String> {
    let pki = Directory::open(data, SystemTime::now())?;
    Ok(pki.tokens.token(&NodeName::parse(node)?, SystemTime::now() + Tokens::VALIDITY))
}

/// Creates a new store whose epochs are above those of the lost one.
#[inline(never)]
pub fn recover(data: &Path, seen_incarnation: u64) -> BoxFuture<'_, anyhow::Result<()>> {
    // Boxed for the same reason as `run`.
    Box::pin(async move {
        let raft = Raft::recover(&data.join("raft"), seen_incarnation, Options::new(|_| {})).await?;
        println!("new store; epochs start at {}", raft.state().borrow().epoch);
        raft.shutdown().await;
        Ok(())
    })
}
