//! Implements openraft's network traits on top of a [`Transport`](crate::Transport).

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use openraft::errors::{RPCError, ReplicationClosed, StreamingError};
use openraft::network::{Backoff, RPCOption};
use openraft::raft::{AppendEntriesRequest, AppendResult, SnapshotResponse, VoteRequest, VoteResponse};
use openraft::{BasicNode, OptionalSend, RaftNetworkFactory, RaftNetworkV2};

use crate::Identity;
use crate::config::{Snapshot, TypeConfig, Vote};
use crate::peers::Peers;
use crate::rpc::{Call, Reply};

/// The timeout of one append, long enough for a slow link. openraft sends heartbeats through another client meanwhile.
const APPEND_TIMEOUT: Duration = Duration::from_secs(30);
/// The delay before an unreachable replica is called again.
const RETRY_DELAY: Duration = Duration::from_millis(200);

type Unreachable = openraft::errors::Unreachable<TypeConfig>;

/// Creates a client for each member.
pub struct Network {
    pub cluster_id: String,
    /// `None` for a single replica.
    pub peers: Option<Peers>,
    pub silent: Silent,
}

/// The members to which the last append failed.
#[derive(Clone, Default)]
pub struct Silent(Arc<Mutex<BTreeSet<u64>>>);

/// Calls one member.
pub struct Client {
    to: Identity,
    address: String,
    peers: Option<Peers>,
    silent: Silent,
}

impl RaftNetworkFactory<TypeConfig> for Network {
    type Network = Client;

    async fn new_client(&mut self, target: u64, node: &BasicNode) -> Client {
        Client {
            to: Identity { cluster_id: self.cluster_id.clone(), node_id: target },
            address: node.addr.clone(),
            peers: self.peers.clone(),
            silent: self.silent.clone(),
        }
    }
}

impl Client {
    async fn call(&self, call: Call, time_limit: Duration) -> Result<Reply, String> {
        let Client { to, address, .. } = self;
        let peers = self.peers.as_ref().ok_or("this replica was started without --replicas")?;
        let reply = peers.ask(address, Some(to.clone()), call, time_limit).await;
        match reply.map_err(|error| error.to_string())? {
            Reply::Is(other) => Err(format!("{address} is {other}, not {to}")),
            Reply::Empty => Err(format!("{address} has lost the store of {to}")),
            Reply::Refused(reason) => Err(reason),
            reply => Ok(reply),
        }
    }

    async fn append(
        &self,
        request: AppendEntriesRequest<TypeConfig>,
    ) -> Result<AppendResult<TypeConfig>, String> {
        let preceding = request.prev_log_id;
        let last_sent = request.last_log_id();
        match self.call(Call::Append(request), APPEND_TIMEOUT).await {
            Ok(Reply::Append(appended)) => appended
                .into_result(preceding, last_sent)
                .ok_or_else(|| "the reply does not fit the entries that were sent".to_owned()),
            other => Err(failure(other)),
        }
    }

    /// Logs only changes of reachability. openraft itself would log the failure five times per second.
    fn record_reachability(&self, failure: Option<&String>) {
        let Client { to, address, .. } = self;
        let has_changed = self.silent.set(to.node_id, failure.is_some());
        if !has_changed {
            return;
        }
        match failure {
            Some(reason) => tracing::warn!(replica = %to, address, reason, "a replica is unreachable"),
            None => tracing::info!(replica = %to, address, "a replica is reachable again"),
        }
    }
}

impl Silent {
    pub fn contains(&self, node_id: u64) -> bool {
        self.lock().contains(&node_id)
    }

    /// Returns true if the member's state changed.
    fn set(&self, node_id: u64, silent: bool) -> bool {
        let mut members = self.lock();
        if silent { members.insert(node_id) } else { members.remove(&node_id) }
    }

    fn lock(&self) -> MutexGuard<'_, BTreeSet<u64>> {
        // No code that can panic runs under the lock.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl RaftNetworkV2<TypeConfig> for Client {
    type SnapshotData = Bytes;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<AppendResult<TypeConfig>, RPCError<TypeConfig>> {
        let result = self.append(request).await;
        self.record_reachability(result.as_ref().err());
        result.map_err(|reason| Unreachable::from_string(reason).into())
    }

    async fn vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        let call = Call::Vote { vote: request.vote, last_log_id: request.last_log_id };
        match self.call(call, option.hard_ttl()).await {
            Ok(Reply::Vote(response)) => Ok(response),
            other => Err(Unreachable::from_string(failure(other)).into()),
        }
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let call = Call::Snapshot { vote, meta: snapshot.meta, state: snapshot.snapshot };
        tokio::select! {
            biased;
            closed = cancel => Err(StreamingError::Closed(closed)),
            answer = self.call(call, option.hard_ttl()) => match answer {
                Ok(Reply::Snapshot(response)) => Ok(response),
                other => Err(Unreachable::from_string(failure(other)).into()),
            },
        }
    }

    fn backoff(&self) -> Option<Backoff> {
        Some(Backoff::new(std::iter::repeat(RETRY_DELAY)))
    }
}

/// Describes a call that has failed or got the wrong kind of reply.
fn failure(answer: Result<Reply, String>) -> String {
    match answer {
        Ok(reply) => format!("unexpected reply {reply:?}"),
        Err(reason) => reason,
    }
}
