use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use sluice_proto::v1::replication_client::ReplicationClient;
use sluice_raft::{Transport, Unreachable};
use tonic::Status;

use crate::replicas::Channels;
use crate::replicas::channels::ChannelClass;
use crate::replicas::chunking::{reassemble, split};

/// Requests above this size in bytes use the bulk connection. It takes about 50 ms at 10 Mbit/s.
const MAX_QUICK_BYTES: usize = 64 << 10;

impl Transport for Channels {
    fn call(&self, address: &str, request: Bytes) -> BoxFuture<'static, Result<Bytes, Unreachable>> {
        let class = if request.len() > MAX_QUICK_BYTES { ChannelClass::Bulk } else { ChannelClass::Quick };
        let channel = self.of_class(class, address);
        async move {
            let mut client = ReplicationClient::new(channel.map_err(|error| Unreachable(error.to_string()))?);
            let answer = async { reassemble(client.call(split(request)).await?.into_inner()).await };
            answer.await.map_err(|status: Status| Unreachable(status.message().to_owned()))
        }
        .boxed()
    }
}
