//! The transport of relays, as a trait so that the simulation can replace it.

use futures::future::BoxFuture;
use futures::stream::BoxStream;
use futures::{FutureExt, StreamExt};
use sluice_proto::v1::replication_client::ReplicationClient;
use sluice_proto::v1::{RelayOrder, Relayed};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use crate::replicas::Channels;

/// Mutually authenticated connections to other replicas.
pub trait RelayTransport: Send + Sync + 'static {
    /// Opens a relay to the leader at `HOST:PORT` and sends it the messages from `messages`.
    fn relay(
        &self,
        leader: &str,
        messages: mpsc::Receiver<Relayed>,
    ) -> BoxFuture<'static, Result<Orders, Status>>;
}

/// The leader's requests for drop samples and captures. The stream ends with the relay.
pub type Orders = BoxStream<'static, Result<RelayOrder, Status>>;

impl RelayTransport for Channels {
    fn relay(
        &self,
        leader: &str,
        messages: mpsc::Receiver<Relayed>,
    ) -> BoxFuture<'static, Result<Orders, Status>> {
        let channel = self.to(leader);
        async move {
            let channel = channel.map_err(|error| Status::invalid_argument(error.to_string()))?;
            let orders = ReplicationClient::new(channel).relay(ReceiverStream::new(messages)).await?;
            Ok(orders.into_inner().boxed())
        }
        .boxed()
    }
}
