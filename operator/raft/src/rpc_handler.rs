//! Handles RPCs from other replicas.

use bytes::Bytes;
use openraft::raft::VoteRequest;
use tokio::sync::oneshot;

use crate::config::Snapshot;
use crate::rpc::{Appended, Call, Reply, Request, decode, encode};
use crate::{ProposeError, Raft};

/// Answers an RPC on a replica that has no store yet.
pub fn answer_without_store(request: &[u8]) -> Bytes {
    encode(&match decode::<Request>(request) {
        Ok(_) => Reply::Empty,
        Err(reason) => Reply::Refused(reason),
    })
}

impl Raft {
    /// Answers an RPC from another replica's [`Transport`](crate::Transport). The caller must have authenticated the peer as a
    /// replica.
    pub async fn answer(&self, request: &[u8]) -> Bytes {
        let reply = match decode::<Request>(request) {
            Ok(Request { to: Some(to), .. }) if to != *self.identity() => Reply::Is(self.identity().clone()),
            Ok(Request { call, .. }) => self.reply(call).await,
            Err(reason) => Reply::Refused(reason),
        };
        encode(&reply)
    }

    async fn reply(&self, call: Call) -> Reply {
        let refused = |error: &dyn std::fmt::Display| Reply::Refused(error.to_string());
        let raft = &self.inner.raft;
        match call {
            Call::Who => Reply::Is(self.identity().clone()),
            Call::Join { address } => self.join(address).await,
            Call::Append(request) => {
                let is_heartbeat = request.entries.is_empty();
                let last_sent = request.last_log_id();
                let result = match raft.append_entries(request).await {
                    Ok(result) => result,
                    Err(error) => return refused(&error),
                };
                // The last entries stay in the log however large they are, so do not retry the compaction on every heartbeat.
                if !is_heartbeat && result.is_ok() {
                    self.compact_large_log().await;
                }
                Reply::Append(Appended::from_result(result, last_sent))
            }
            Call::Vote { vote, last_log_id } => {
                let response = raft.vote(VoteRequest::new(vote, last_log_id)).await;
                response.map_or_else(|error| refused(&error), Reply::Vote)
            }
            Call::Snapshot { vote, meta, state } => {
                if let Err(error) = self.inner.log.receive(meta.clone(), state.clone()).await {
                    return refused(&error);
                }
                let snapshot = Snapshot { meta, snapshot: state };
                let installed = raft.install_full_snapshot(vote, snapshot).await;
                installed.map_or_else(|error| refused(&error), Reply::Snapshot)
            }
            Call::Propose(command) => match self.write(command).await {
                Ok(applied) => Reply::Proposed(applied),
                Err(ProposeError::Elsewhere(leader)) => Reply::Elsewhere(leader),
                Err(error) => refused(&error),
            },
            Call::Supersede(epoch) => {
                if epoch > self.state().borrow().epoch {
                    self.inner.superseded.cancel();
                }
                Reply::Is(self.identity().clone())
            }
            Call::Agreed => match self.confirmed_commit_index().await {
                Some(index) => Reply::Agreed(Some(index)),
                None => Reply::Elsewhere(self.leader_address()),
            },
        }
    }

    async fn join(&self, address: String) -> Reply {
        let (reply, answer) = oneshot::channel();
        match &self.inner.joins {
            Some(joins) if joins.send((address, reply)).await.is_ok() => {
                answer.await.unwrap_or(Reply::Elsewhere(None))
            }
            _ => Reply::Refused("this replica was started without --replicas".to_owned()),
        }
    }
}
