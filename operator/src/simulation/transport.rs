//! A framed transport over simulated TCP that replaces gRPC and mutual TLS.

use std::io;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::BoxStream;
use futures::{FutureExt, SinkExt, Stream, StreamExt, stream};
use sluice_distribute::replicas::{Orders, RelayTransport};
use sluice_proto::v1::{RelayOrder, Relayed};
use sluice_raft::{Bytes, Transport, Unreachable};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until, timeout};
use tokio_util::codec::{Framed, LengthDelimitedCodec};
use tonic::Status;
use turmoil::net::TcpStream;

pub const PORT: u16 = 9443;
pub type Wire = Framed<TcpStream, LengthDelimitedCodec>;

/// The first frame of a connection states its purpose.
pub const CALL: &[u8] = b"call";
pub const RELAY: &[u8] = b"relay";
pub const STREAM: &[u8] = b"stream ";

/// Simulates keepalives: both ends send an empty frame at this interval, and disconnect after `SILENCE_TIMEOUT` without a frame.
const PING_INTERVAL: Duration = Duration::from_secs(1);
const SILENCE_TIMEOUT: Duration = Duration::from_millis(2500);
/// The timeout for a lost call. A real connection would have closed by then.
const CALL_TIMEOUT: Duration = Duration::from_secs(9);

pub fn frames(stream: TcpStream) -> Wire {
    let codec = LengthDelimitedCodec::builder().max_frame_length(64 << 20).new_codec();
    Framed::new(stream, codec)
}

pub async fn dial(address: &str, purpose: &[u8]) -> io::Result<Wire> {
    let connected = timeout(PING_INTERVAL, TcpStream::connect(address)).await;
    let mut wire = frames(connected.map_err(|_| io::Error::from(io::ErrorKind::TimedOut))??);
    wire.send(Bytes::copy_from_slice(purpose)).await?;
    Ok(wire)
}

/// The transport between replicas.
pub struct SimulatedTransport;

impl Transport for SimulatedTransport {
    fn call(&self, address: &str, request: Bytes) -> BoxFuture<'static, Result<Bytes, Unreachable>> {
        let address = address.to_owned();
        let call = async move {
            let mut wire = dial(&address, CALL).await?;
            wire.send(request).await?;
            timeout(CALL_TIMEOUT, wire.next())
                .await?
                .unwrap_or_else(|| Err(io::ErrorKind::UnexpectedEof.into()))
        };
        call.map(|answer| {
            answer.map(|answer| answer.freeze()).map_err(|error| Unreachable(error.to_string()))
        })
        .boxed()
    }
}

impl RelayTransport for SimulatedTransport {
    fn relay(
        &self,
        leader: &str,
        outgoing: mpsc::Receiver<Relayed>,
    ) -> BoxFuture<'static, Result<Orders, Status>> {
        let leader = leader.to_owned();
        async move {
            let wire = dial(&leader, RELAY).await.map_err(|error| Status::unavailable(error.to_string()))?;
            let outgoing = stream::unfold(outgoing, |mut outgoing| async {
                outgoing.recv().await.map(|message| (message, outgoing))
            });
            Ok(talk::<_, RelayOrder>(wire, outgoing.boxed()))
        }
        .boxed()
    }
}

/// Sends the messages of `outgoing` and returns the received ones, until either stream ends.
pub fn talk<O, I>(wire: Wire, outgoing: BoxStream<'static, O>) -> BoxStream<'static, Result<I, Status>>
where
    O: prost::Message + 'static,
    I: prost::Message + Default + 'static,
{
    let (incoming_sender, incoming) = mpsc::channel(64);
    tokio::spawn(carry(wire, outgoing, incoming_sender));
    received(incoming).boxed()
}

fn received<I: Send + 'static>(
    incoming: mpsc::Receiver<Result<I, Status>>,
) -> impl Stream<Item = Result<I, Status>> + Send {
    stream::unfold(incoming, |mut incoming| async {
        incoming.recv().await.map(|message| (message, incoming))
    })
}

/// Moves messages and pings over the connection until it fails or either stream ends.
async fn carry<O, I>(
    mut wire: Wire,
    mut outgoing: BoxStream<'static, O>,
    incoming_sender: mpsc::Sender<Result<I, Status>>,
) where
    O: prost::Message + 'static,
    I: prost::Message + Default + 'static,
{
    let mut ping_at = Instant::now() + PING_INTERVAL;
    let mut disconnect_at = Instant::now() + SILENCE_TIMEOUT;
    loop {
        tokio::select! {
            biased;
            () = incoming_sender.closed() => return,
            frame = wire.next() => {
                let Some(Ok(frame)) = frame else { return };
                disconnect_at = Instant::now() + SILENCE_TIMEOUT;
                if !frame.is_empty() && incoming_sender.send(Ok(I::decode(frame).expect("a message"))).await.is_err() {
                    return;
                }
            }
            message = outgoing.next() => {
                let Some(message) = message else { return };
                // The receiver would take a message without bytes for a ping.
                let bytes = message.encode_to_vec();
                if wire.send(Bytes::from(bytes)).await.is_err() {
                    return;
                }
            }
            () = sleep_until(ping_at) => {
                ping_at = Instant::now() + PING_INTERVAL;
                if wire.send(Bytes::new()).await.is_err() {
                    return;
                }
            }
            () = sleep_until(disconnect_at) => return,
        }
    }
}
