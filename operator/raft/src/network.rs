//! Implements openraft's network traits on top of a [`Transport`](crate::Transport).

use std::collections::BTreeSet;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use openraft::error::{
    Fatal, InstallSnapshotError, RPCError, RaftError, ReplicationClosed, StreamingError, Unreachable,
};
use openraft::network::{Backoff, RPCOption};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, InstallSnapshotRequest, InstallSnapshotResponse,
    SnapshotResponse, VoteRequest, VoteResponse,
};
use openraft::{BasicNode, OptionalSend, RaftNetwork, RaftNetworkFactory, Snapshot};

use crate::Identity;
use crate::append::{Answer, Appends, Request};
use crate::config::{TypeConfig, Vote};
use crate::peers::Peers;
use crate::rpc::{Call, Reply};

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

pub struct Client {
    member: Member,
    appends: Appends,
    silent: Silent,
}

/// The target of the calls, and the transport that reaches it.
struct Member {
    to: Identity,
    address: String,
    peers: Option<Peers>,
}

impl RaftNetworkFactory<TypeConfig> for Network {
    type Network = Client;

    async fn new_client(&mut self, target: u64, node: &BasicNode) -> Client {
        let to = Identity { cluster_id: self.cluster_id.clone(), node_id: target };
        let member = Member { to, address: node.addr.clone(), peers: self.peers.clone() };
        Client { member, appends: Appends::default(), silent: self.silent.clone() }
    }
}

impl Member {
    fn call(&self, call: Call, within: Duration) -> impl Future<Output = Result<Reply, String>> + use<> {
        let (peers, address, to) = (self.peers.clone(), self.address.clone(), self.to.clone());
        async move {
            let peers = peers.ok_or("this replica was started without --replicas")?;
            let reply = peers.ask(&address, Some(to.clone()), call, within).await;
            match reply.map_err(|error| error.to_string())? {
                Reply::Is(found) => Err(format!("{address} is {found}, not {to}")),
                Reply::Empty => Err(format!("{address} has lost the store of {to}")),
                Reply::Refused(reason) => Err(reason),
                reply => Ok(reply),
            }
        }
    }

    fn append(&self, request: Request) -> impl Future<Output = Answer> + use<> {
        self.call(Call::Append(request), LONGEST).map(|answer| match answer {
            Ok(Reply::Append(response)) => Ok(response),
            other => Err(reason(other)),
        })
    }
}

impl Client {
    /// Logs only changes of reachability. openraft itself would log the failure five times per second.
    fn tell(&self, failed: Option<&String>) {
        let Member { to, address, .. } = &self.member;
        let changed = self.silent.set(to.node_id, failed.is_some());
        match failed {
            Some(reason) if changed => {
                tracing::warn!(replica = %to, address, reason, "a replica is unreachable");
            }
            None if changed => {
                tracing::info!(replica = %to, address, "a replica is reachable again");
            }
            _ => {}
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

type RpcResult<T, E = openraft::error::Infallible> = Result<T, RPCError<u64, BasicNode, RaftError<u64, E>>>;

impl RaftNetwork<TypeConfig> for Client {
    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<TypeConfig>,
        _option: RPCOption,
    ) -> RpcResult<AppendEntriesResponse<u64>> {
        let answer = self.appends.append(rpc, |request| self.member.append(request)).await;
        self.tell(answer.as_ref().err());
        answer.map_err(|reason| RPCError::Unreachable(unreachable(Err(reason))))
    }

    async fn install_snapshot(
        &mut self,
        _rpc: InstallSnapshotRequest<TypeConfig>,
        _option: RPCOption,
    ) -> RpcResult<InstallSnapshotResponse<u64>, InstallSnapshotError> {
        // openraft calls full_snapshot instead.
        Err(RPCError::Unreachable(unreachable(Err("snapshots are sent whole".to_owned()))))
    }

    async fn vote(&mut self, rpc: VoteRequest<u64>, option: RPCOption) -> RpcResult<VoteResponse<u64>> {
        match self.member.call(Call::Vote(rpc), option.hard_ttl()).await {
            Ok(Reply::Vote(response)) => Ok(response),
            other => Err(RPCError::Unreachable(unreachable(other))),
        }
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot<TypeConfig>,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<u64>, StreamingError<TypeConfig, Fatal<u64>>> {
        // The snapshot outdates the answers to earlier appends.
        self.appends = Appends::default();
        let Snapshot { meta, snapshot: state } = snapshot;
        let state: Bytes = *state;
        tokio::select! {
            biased;
            closed = cancel => Err(StreamingError::Closed(closed)),
            answer = self.member.call(Call::Snapshot { vote, meta, state }, option.hard_ttl()) => match answer {
                Ok(Reply::Snapshot(response)) => Ok(response),
                other => Err(StreamingError::Unreachable(unreachable(other))),
            },
        }
    }

    fn backoff(&self) -> Backoff {
        Backoff::new(std::iter::repeat(AGAIN))
    }
}

fn unreachable(answer: Result<Reply, String>) -> Unreachable {
    Unreachable::new(&io::Error::other(reason(answer)))
}

fn reason(answer: Result<Reply, String>) -> String {
    answer.map_or_else(|reason| reason, |reply| format!("unexpected reply {reply:?}"))
}

/// The timeout of one append, long enough for a slow link.
const LONGEST: Duration = Duration::from_secs(30);
/// The delay before an unreachable replica is called again.
const AGAIN: Duration = Duration::from_millis(200);
