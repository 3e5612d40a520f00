//! The addresses of the other replicas, and the transport that reaches them.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use tokio::time::timeout;

use crate::Identity;
use crate::rpc::{Call, Reply, Request, decode, encode};

/// The configured replicas of a cluster.
#[derive(Clone)]
pub struct Peers {
    /// This replica's address, which is one of `all`.
    pub own: String,
    /// The addresses of all replicas, in the same order on each. The first one bootstraps the cluster.
    pub all: Vec<String>,
    pub transport: Arc<dyn Transport>,
}

/// Carries RPCs between replicas over mutually authenticated connections.
pub trait Transport: Send + Sync + 'static {
    /// Passes `request` to [`Raft::answer`](crate::Raft::answer) on the replica at `address` and returns the answer. The caller
    /// applies its own timeout by dropping the future.
    fn call(&self, address: &str, request: Bytes) -> BoxFuture<'static, Result<Bytes, Unreachable>>;
}

/// A failed RPC. The replica may or may not have received the request.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{0}")]
pub struct Unreachable(pub String);

impl Peers {
    pub(crate) fn others(&self) -> impl Iterator<Item = &String> {
        self.all.iter().filter(|address| **address != self.own)
    }

    /// Calls the replica at `address`. If `to` is set, a replica with another identity does not execute the call.
    pub(crate) async fn ask(
        &self,
        address: &str,
        to: Option<Identity>,
        call: Call,
        time_limit: Duration,
    ) -> Result<Reply, Unreachable> {
        let answer = self.transport.call(address, encode(&Request { to, call }));
        let answer = timeout(time_limit, answer).await;
        let answer = answer.map_err(|_| Unreachable(format!("timed out after {time_limit:?}")))?;
        decode(&answer?).map_err(Unreachable)
    }

    /// Whether this is the replica that may bootstrap the cluster.
    pub(crate) fn is_first(&self) -> bool {
        self.all.first() == Some(&self.own)
    }
}

impl fmt::Debug for Peers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} of {}", self.own, self.all.join(", "))
    }
}
