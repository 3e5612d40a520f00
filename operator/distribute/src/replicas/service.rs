//! The server side of raft RPCs and relays.

use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering};

use futures::{Stream, StreamExt};
use sluice_pki::Peer;
use sluice_proto::v1::relayed::Kind;
use sluice_proto::v1::replication_server::Replication;
use sluice_proto::v1::{Addressee, Part, RelayOrder, Relayed};
use sluice_raft::{Bytes, Identity, Raft, answer_without_store};
use tokio::sync::{mpsc, watch};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};

use crate::replicas::chunking::{reassemble, split};
use crate::replicas::{LeaderInbox, RelayedEvent};
use crate::{AgentEvent, AgentEventKind};

/// Answers raft RPCs, even before this replica has a store.
pub enum RaftHandler {
    WithoutStore,
    Replica(Raft),
}

pub struct ReplicationService {
    pub handler: RaftHandler,
    /// `None` unless this replica is the leader.
    pub inbox: watch::Receiver<Option<LeaderInbox>>,
    relays: AtomicU64,
}

impl ReplicationService {
    pub fn new(handler: RaftHandler, inbox: watch::Receiver<Option<LeaderInbox>>) -> ReplicationService {
        ReplicationService { handler, inbox, relays: AtomicU64::default() }
    }

    /// Accepts a relay and forwards its messages until it closes or this replica loses leadership.
    ///
    /// # Errors
    ///
    /// This replica is not the leader. If the relay is addressed to another replica, the returned stream yields the error.
    pub fn accept_relay(
        &self,
        mut relayed: impl RelayStream,
    ) -> Result<ReceiverStream<Result<RelayOrder, Status>>, Status> {
        let mut inbox = self.inbox.clone();
        let leader = inbox.borrow_and_update().clone();
        let not_leader = || Status::failed_precondition("this replica is not the leader");
        let Some(leader) = leader else { return Err(not_leader()) };
        let RaftHandler::Replica(raft) = &self.handler else { return Err(not_leader()) };
        let identity = raft.identity().clone();
        // Relays are numbered from 1, because 0 stands for the leader's own agents.
        let replica = self.relays.fetch_add(1, Ordering::Relaxed) + 1;
        let (orders, answer) = mpsc::channel(1);
        tokio::spawn(async move {
            match check_addressee(&identity, &mut relayed).await {
                Ok(()) => serve_relay(replica, leader, inbox, relayed, orders).await,
                // The follower may have disconnected.
                Err(status) => {
                    let _ = orders.send(Err(status)).await;
                }
            }
        });
        Ok(ReceiverStream::new(answer))
    }

    async fn answer(&self, request: &[u8]) -> Bytes {
        match &self.handler {
            RaftHandler::WithoutStore => answer_without_store(request),
            RaftHandler::Replica(raft) => raft.answer(request).await,
        }
    }
}

#[tonic::async_trait]
impl Replication for ReplicationService {
    type CallStream = Pin<Box<dyn Stream<Item = Result<Part, Status>> + Send>>;
    type RelayStream = ReceiverStream<Result<RelayOrder, Status>>;

    async fn call(&self, request: Request<Streaming<Part>>) -> Result<Response<Self::CallStream>, Status> {
        require_operator(&request)?;
        let request = reassemble(request.into_inner()).await?;
        let answer = self.answer(&request).await;
        Ok(Response::new(Box::pin(split(answer).map(Ok))))
    }

    async fn relay(
        &self,
        request: Request<Streaming<Relayed>>,
    ) -> Result<Response<Self::RelayStream>, Status> {
        require_operator(&request)?;
        Ok(Response::new(self.accept_relay(request.into_inner())?))
    }
}

fn require_operator<T>(request: &Request<T>) -> Result<(), Status> {
    match Peer::of(request) {
        Ok(Some(Peer::Operator(_))) => Ok(()),
        _ => Err(Status::permission_denied("only replicas of this operator may call this")),
    }
}

/// The messages that a follower relays.
pub trait RelayStream: Stream<Item = Result<Relayed, Status>> + Send + Unpin + 'static {}

impl<S: Stream<Item = Result<Relayed, Status>> + Send + Unpin + 'static> RelayStream for S {}

/// Checks that the relay's first message names this replica.
async fn check_addressee(identity: &Identity, relayed: &mut impl RelayStream) -> Result<(), Status> {
    let first = relayed.next().await.transpose()?.and_then(|first| first.kind);
    match first {
        Some(Kind::To(Addressee { cluster_id, node_id }))
            if cluster_id == identity.cluster_id && node_id == identity.node_id =>
        {
            Ok(())
        }
        other => Err(Status::failed_precondition(format!(
            "this replica is {identity}, the relay is for {other:?}"
        ))),
    }
}

/// Runs until the relay closes or this replica loses leadership.
async fn serve_relay(
    replica: u64,
    leader: LeaderInbox,
    mut inbox: watch::Receiver<Option<LeaderInbox>>,
    mut relayed: impl RelayStream,
    orders: mpsc::Sender<Result<RelayOrder, Status>>,
) {
    let mut watched = leader.drops.watched();
    watched.mark_changed();
    let mut captures = leader.captures.changes();
    let mut steps = leader.check_steps.for_relay();
    loop {
        let mut check_step = None;
        tokio::select! {
            biased;
            _ = inbox.changed() => break,
            Ok(()) = watched.changed() => {}
            Ok(()) = captures.changed() => {}
            step = steps.recv() => check_step = step.ok(),
            message = relayed.next() => {
                let Some(Ok(message)) = message else { break };
                if !pass_on(replica, &leader, message).await {
                    break;
                }
                continue;
            }
        }
        let selections = watched.borrow_and_update().clone();
        let order = RelayOrder {
            watches_traffic: selections.values().any(|selection| selection.traffic),
            watched: selections.into_values().map(|selection| selection.node).collect(),
            captures: leader.captures.orders(),
            check_step,
        };
        if orders.send(Ok(order)).await.is_err() {
            break;
        }
    }
    // The send fails only if this replica is no longer the leader.
    let _ = leader.events.send(RelayedEvent::RelayEnded(replica)).await;
}

/// Delivers one relayed message. Returns false if the leader no longer receives events.
async fn pass_on(replica: u64, leader: &LeaderInbox, message: Relayed) -> bool {
    let Relayed { node, session, kind } = message;
    let kind = match kind {
        Some(Kind::Connected(hello)) => AgentEventKind::Connected(Box::new(hello)),
        Some(Kind::Disconnected(_)) => AgentEventKind::Disconnected,
        Some(Kind::Ahead(ahead)) => AgentEventKind::Ahead {
            epoch: ahead.epoch.map_or_default(Into::into),
            hello: Box::new(ahead.hello.unwrap_or_default()),
        },
        Some(Kind::Verdicts(verdicts)) => AgentEventKind::Verdicts(verdicts),
        Some(Kind::Report(report)) => AgentEventKind::Report(Box::new(report)),
        Some(Kind::Refused(_)) => AgentEventKind::Refused,
        Some(Kind::Samples(samples)) => {
            leader.drops.publish(&node, samples);
            return true;
        }
        Some(Kind::Flows(batch)) => {
            leader.flows.publish(&node, batch);
            return true;
        }
        Some(Kind::Captured(batch)) => {
            leader.captures.publish(&node, batch);
            return true;
        }
        Some(Kind::Observed(observation)) => {
            leader.check_steps.publish(&node, observation);
            return true;
        }
        // Ignore a repeated addressee, and message kinds of newer releases.
        Some(Kind::To(_)) | None => return true,
    };
    let event = AgentEvent { node, session, kind };
    leader.events.send(RelayedEvent::Agent { replica, event }).await.is_ok()
}

#[cfg(test)]
mod tests {
    use futures::stream;

    use super::*;

    #[tokio::test]
    async fn relay_must_be_addressed_to_this_replica() {
        let identity = Identity { cluster_id: "a".to_owned(), node_id: 1 };
        let to =
            |cluster: &str, node_id| Some(Kind::To(Addressee { cluster_id: cluster.to_owned(), node_id }));
        for (first, is_ours) in [
            (to("a", 1), true),
            (to("a", 7), false),
            (to("b", 1), false),
            (Some(Kind::Disconnected(Default::default())), false),
            (None, false),
        ] {
            let word = Relayed { kind: first.clone(), ..Relayed::default() };
            let asked = check_addressee(&identity, &mut stream::iter([Ok(word)])).await;
            assert_eq!(asked.is_ok(), is_ours, "{first:?}");
        }
        assert!(check_addressee(&identity, &mut stream::iter([])).await.is_err(), "it ended before it began");
    }
}
