//! A simulated operator process, which assembles the same components as `run` on simulated I/O.

use std::sync::{Arc, OnceLock};
use std::time::{Duration, SystemTime};

use futures::{SinkExt, StreamExt, stream};
use sluice_distribute::replicas::{AgentEventRouter, RaftHandler, ReplicationService};
use sluice_distribute::{Distributor, Drops, Limits, Streams, TokenCheck, TokenRefused};
use sluice_pki::{NodeIdentity, NodeName};
use sluice_proto::v1::{AgentMessage, Relayed, ServerMessage};
use sluice_raft::simulated::{found_or_join, open};
use sluice_raft::{OpenError, Options, Peers, Raft, answer_without_store};
use sluice_telemetry::Watchdog;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use turmoil::net::TcpListener;

use super::REPLICAS;
use super::names::replica;
use super::transport::{CALL, PORT, RELAY, STREAM, SimulatedTransport, Wire, frames, talk};
use super::world::{Running, World};
use crate::fleet_status::FleetStatus;
use crate::leader::LeaderLoop;
use crate::publish::StatusSink;

/// Rejects every token. Simulated connections state their identity, so agents do not enroll.
struct NoEnrollment;

#[tonic::async_trait]
impl TokenCheck for NoEnrollment {
    async fn node_of(&self, _: &str, _: &[u8]) -> Result<NodeName, TokenRefused> {
        Err(TokenRefused::Denied("nobody joins".to_owned()))
    }
}

/// The services that handle connections once the store is open.
struct Open {
    raft: Raft,
    replication: ReplicationService,
    streams: Streams,
}

pub async fn run(world: World, index: usize) -> turmoil::Result {
    let listener = TcpListener::bind(("0.0.0.0", PORT)).await?;
    let services = Arc::new(OnceLock::new());
    tokio::spawn(serve(listener, services.clone()));
    let address = |index| format!("{}:{PORT}", replica(index));
    let peers = Peers {
        own: address(index),
        all: (0..REPLICAS).map(address).collect(),
        transport: Arc::new(SimulatedTransport),
    };
    let (raft, failed) = loop {
        match open_store(&world, index, peers.clone()).await {
            Ok(opened) => break opened,
            // The disk is full. A real process would exit and be restarted.
            Err(_) => sleep(Duration::from_millis(500)).await,
        }
    };
    let fleet_status = watch::Sender::new(Arc::new(FleetStatus::default()));
    let running = Running { raft: raft.clone(), fleet_status: fleet_status.subscribe(), failed: false };
    world.running()[index] = Some(running);
    tokio::spawn(record_states(world.clone(), index, raft.clone()));
    let leader_loop = assemble(&world, index, &raft, fleet_status, &services);
    tokio::select! {
        biased;
        _ = failed => {}
        _ = leader_loop.run() => {}
    }
    // Simulate a process exit. The fault injector restarts the replica.
    if let Some(running) = &mut world.running()[index] {
        running.failed = true;
    }
    std::future::pending().await
}

async fn open_store(
    world: &World,
    index: usize,
    peers: Peers,
) -> Result<(Raft, oneshot::Receiver<String>), OpenError> {
    let disk = &world.disks[index];
    found_or_join(disk, &peers).await?;
    let (fail, failed) = oneshot::channel();
    let options = Options::new(|reason| _ = fail.send(reason));
    let raft = open(disk, Options { peers: Some(peers), ..options }).await?;
    Ok((raft, failed))
}

fn assemble(
    world: &World,
    index: usize,
    raft: &Raft,
    fleet_status: watch::Sender<Arc<FleetStatus>>,
    services: &OnceLock<Open>,
) -> LeaderLoop {
    let (events, incoming) = mpsc::channel(64);
    let (again_sender, again) = watch::channel(0);
    let (inbox_sender, inbox) = watch::channel(None);
    let drops = Drops::default();
    let flows = sluice_distribute::Flows::default();
    let captures = sluice_distribute::Captures::default();
    let check_steps = sluice_distribute::CheckSteps::default();
    let distributor = Distributor {
        state: raft.state(),
        cluster_id: raft.identity().cluster_id.clone(),
        replica: Arc::new(raft.clone()),
        authority: world.authority.clone(),
        tokens: Arc::new(NoEnrollment),
        events,
        again,
        drops: drops.clone(),
        flows: flows.clone(),
        captures: captures.clone(),
        check_steps: check_steps.clone(),
        limits: Limits::default(),
        clock: SystemTime::now,
    };
    let open = Open {
        raft: raft.clone(),
        replication: ReplicationService::new(RaftHandler::Replica(raft.clone()), inbox),
        streams: distributor.streams(&CancellationToken::new()),
    };
    assert!(services.set(open).is_ok(), "a replica is assembled only once");
    let relist = watch::Sender::new(world.desired[index].borrow().listed);
    tokio::spawn(answer_relists(world.clone(), index, relist.subscribe()));
    LeaderLoop {
        raft: raft.clone(),
        relay_transport: Arc::new(SimulatedTransport),
        router: AgentEventRouter::open(incoming, again_sender),
        drops,
        flows,
        captures,
        check_steps,
        decisions: mpsc::channel(1).1,
        desired: world.desired[index].subscribe(),
        relist,
        confirm_deletion: mpsc::channel(1).1,
        confirm_losses: mpsc::channel(1).1,
        exclusivity: None,
        diagnose_requests: mpsc::channel(1).1,
        checkpoint_risk: watch::channel(None).1,
        watchdog: Watchdog::default(),
        traced_nodes: 0,
        inbox: inbox_sender,
        fleet_status,
        writer: Arc::new(StatusSink::Nowhere),
        taint: None,
        services: None,
        authority: world.authority.clone(),
    }
}

/// Handles each relist request, and retries until the source answers.
async fn answer_relists(world: World, index: usize, mut requests: watch::Receiver<u64>) {
    while requests.changed().await.is_ok() {
        let request = *requests.borrow_and_update();
        sleep(Duration::from_millis(20)).await;
        while !world.list(index, request) {
            sleep(Duration::from_millis(200)).await;
        }
    }
}

/// Records each state that this replica publishes.
async fn record_states(world: World, index: usize, raft: Raft) {
    let mut states = raft.state();
    loop {
        let state = states.borrow_and_update().clone();
        world.invariants.record_published(index, &state);
        if states.changed().await.is_err() {
            return;
        }
    }
}

async fn serve(listener: TcpListener, services: Arc<OnceLock<Open>>) {
    while let Ok((stream, _)) = listener.accept().await {
        tokio::spawn(answer(frames(stream), services.clone()));
    }
}

/// Serves one connection: a raft call, a relay or an agent's stream.
async fn answer(mut wire: Wire, services: Arc<OnceLock<Open>>) -> Option<()> {
    let purpose = wire.next().await?.ok()?;
    if purpose == CALL {
        let request = wire.next().await?.ok()?;
        let answer = match services.get() {
            Some(open) => open.raft.answer(&request).await,
            None => answer_without_store(&request),
        };
        return wire.send(answer).await.ok();
    }
    let open = services.get()?;
    if purpose == RELAY {
        let (sender, orders) = mpsc::channel(16);
        let relayed = talk::<_, Relayed>(wire, received(orders));
        let mut answer = open.replication.accept_relay(relayed).ok()?;
        while let Some(Ok(order)) = answer.next().await {
            sender.send(order).await.ok()?;
        }
    } else if let Some(node) = purpose.strip_prefix(STREAM) {
        let node = String::from_utf8(node.to_vec()).ok()?;
        let (sender, answers) = mpsc::channel::<ServerMessage>(1);
        let incoming = talk::<_, AgentMessage>(wire, received(answers));
        let mut answer = open.streams.open(NodeIdentity { node, series: 0 }, incoming);
        while let Some(Ok(message)) = answer.next().await {
            sender.send(message).await.ok()?;
        }
    }
    Some(())
}

fn received<T: Send + 'static>(queue: mpsc::Receiver<T>) -> stream::BoxStream<'static, T> {
    stream::unfold(queue, |mut queue| async { queue.recv().await.map(|message| (message, queue)) }).boxed()
}
