//! A minimal gRPC codec for `Distribution.Sync`. tonic keeps one buffer per direction and stream, which stays as large as the
//! largest message. With thousands of streams, those buffers would dominate the memory use. This codec gives each message its own
//! buffer and frees it after use.

use std::convert::Infallible;
use std::future::ready;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use axum::Router;
use axum::body::Body;
use axum::extract::Request;
use axum::http::HeaderMap;
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};
use axum::routing::post;
use bytes::BytesMut;
use futures::{Stream, StreamExt, stream};
use http_body::{Body as _, Frame};
use http_body_util::StreamBody;
use prost::Message;
use sluice_proto::v1::AgentMessage;
use sluice_raft::Bytes;
use tonic::Status;

use crate::service::{Answers, Streams};

const SYNC_PATH: &str = "/sluice.v1.Distribution/Sync";
/// The size of the gRPC frame header: a compression flag and a big-endian length.
const HEADER_BYTES: usize = 5;
/// The compression flag of an uncompressed message.
const UNCOMPRESSED: u8 = 0;
/// The size limit of an agent's message, in bytes.
const MAX_MESSAGE_BYTES: usize = 4 << 20;

pub fn routes(streams: Streams) -> Router {
    Router::new().route(SYNC_PATH, post(move |request: Request| ready(respond(&streams, request))))
}

fn respond(streams: &Streams, request: Request) -> Response {
    let to_messages = |body| Messages { body, buffer: BytesMut::new() };
    match streams.sync(tonic::Request::from_http(request.map(to_messages))) {
        Ok(answers) => ([(CONTENT_TYPE, "application/grpc")], body(answers)).into_response(),
        Err(status) => status.into_http(),
    }
}

/// The stream of an agent's messages.
pub(crate) struct Messages {
    body: Body,
    /// Received bytes that have not been decoded yet.
    buffer: BytesMut,
}

impl Stream for Messages {
    type Item = Result<AgentMessage, Status>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        loop {
            if let Some(message) = decode_next(&mut self.buffer).transpose() {
                return Poll::Ready(Some(message));
            }
            match ready!(Pin::new(&mut self.body).poll_frame(context)) {
                Some(Ok(frame)) => self.buffer.extend_from_slice(&frame.into_data().unwrap_or_default()),
                // The connection failed or the agent closed the stream.
                Some(Err(_)) | None => return Poll::Ready(None),
            }
        }
    }
}

/// Decodes the first message, if it has arrived completely.
fn decode_next(buffer: &mut BytesMut) -> Result<Option<AgentMessage>, Status> {
    let Some((&[compressed, length @ ..], rest)) = buffer.split_first_chunk::<HEADER_BYTES>() else {
        return Ok(None);
    };
    let length = u32::from_be_bytes(length) as usize;
    if compressed != UNCOMPRESSED {
        return Err(Status::unimplemented("compressed messages are not supported"));
    }
    if length > MAX_MESSAGE_BYTES {
        return Err(Status::out_of_range(format!(
            "the message has {length} bytes, but the limit is {MAX_MESSAGE_BYTES}"
        )));
    }
    if rest.len() < length {
        return Ok(None);
    }
    let message = AgentMessage::decode(&buffer.split_to(HEADER_BYTES + length)[HEADER_BYTES..]);
    if buffer.is_empty() {
        *buffer = BytesMut::new();
    }
    message.map(Some).map_err(|error| Status::invalid_argument(format!("invalid message: {error}")))
}

/// Encodes the response. The first trailers end the body, so nothing after an error is sent.
fn body(answers: Answers) -> Body {
    let frames = answers.map(|answer| match answer {
        Ok(message) => Frame::data(framed(&message)),
        Err(status) => Frame::trailers(trailers(&status)),
    });
    let end = stream::once(async { Frame::trailers(trailers(&Status::ok(""))) });
    Body::new(StreamBody::new(frames.chain(end).map(Ok::<_, Infallible>)))
}

fn framed(message: &impl Message) -> Bytes {
    let length = message.encoded_len();
    let mut frame = Vec::with_capacity(HEADER_BYTES + length);
    frame.push(UNCOMPRESSED);
    frame.extend(u32::try_from(length).expect("messages are cut long before 4 GiB").to_be_bytes());
    message.encode(&mut frame).expect("a vector has room");
    frame.into()
}

fn trailers(status: &Status) -> HeaderMap {
    let mut trailers = HeaderMap::new();
    status.add_header(&mut trailers).expect("a status escapes what is no header");
    trailers
}

#[cfg(test)]
mod tests {
    use http_body_util::BodyExt;
    use sluice_proto::v1::agent_message::Kind as Word;
    use sluice_proto::v1::server_message::Kind;
    use sluice_proto::v1::{Heartbeat, ServerMessage, Shard, Shards};
    use tokio::sync::mpsc;
    use tokio_stream::wrappers::ReceiverStream;

    use super::*;

    #[tokio::test]
    async fn stream_retains_no_memory_of_a_sent_message() {
        let shard = Shard { hash: vec![1; 32], bytes: vec![7; 1 << 20].into() };
        let message = ServerMessage { kind: Some(Kind::Shards(Shards { shards: vec![shard] })) };
        let (sender, receiver) = mpsc::channel(1);
        let mut body = body(ReceiverStream::new(receiver).map(|answer| *answer));
        sender.send(Box::new(Ok(message.clone()))).await.unwrap();
        let frame = body.frame().await.unwrap().unwrap().into_data().unwrap();
        assert!(frame.is_unique(), "its memory goes with it");
        assert_eq!(frame[..HEADER_BYTES], [0, 0, 16, 0, 46], "not compressed, and so long");
        assert_eq!(ServerMessage::decode(&frame[HEADER_BYTES..]).unwrap(), message);
        drop(sender);
        let end = body.frame().await.unwrap().unwrap().into_trailers().unwrap();
        assert_eq!(end["grpc-status"], "0");
    }

    fn heartbeat(at: i64) -> AgentMessage {
        AgentMessage { kind: Some(Word::Heartbeat(Heartbeat { at, ..Heartbeat::default() })) }
    }

    /// Decodes the frames, and returns each message with the buffer capacity that remains after it.
    async fn said(frames: Vec<Vec<u8>>) -> Vec<(Result<AgentMessage, tonic::Code>, usize)> {
        let frames = frames.into_iter().map(|frame| Ok::<_, Infallible>(Frame::data(Bytes::from(frame))));
        let body = Body::new(StreamBody::new(stream::iter(frames)));
        let mut said = Messages { body, buffer: BytesMut::new() };
        let mut heard = Vec::new();
        while let Some(message) = said.next().await {
            let is_over = message.is_err();
            heard.push((message.map_err(|status| status.code()), said.buffer.capacity()));
            if is_over {
                break;
            }
        }
        heard
    }

    #[tokio::test]
    async fn messages_decode_across_any_frame_boundary_and_free_the_buffer() {
        let both = [framed(&heartbeat(1)), framed(&heartbeat(i64::MAX))].concat();
        for length in 1..=both.len() {
            let heard = said(both.chunks(length).map(<[u8]>::to_vec).collect()).await;
            let messages: Vec<_> = heard.iter().map(|(message, _)| message.clone()).collect();
            assert_eq!(messages, [Ok(heartbeat(1)), Ok(heartbeat(i64::MAX))], "in frames of {length}");
            assert_eq!(heard[1].1, 0);
        }
        assert_eq!(said(vec![both[..both.len() - 1].to_vec()]).await.len(), 1, "the other was cut short");
    }

    #[tokio::test]
    async fn invalid_frame_ends_the_stream_before_allocating() {
        use tonic::Code::{InvalidArgument, OutOfRange, Unimplemented};
        for (frame, code) in [
            (vec![1, 0, 0, 0, 1], Unimplemented),
            (vec![0, 255, 255, 255, 255], OutOfRange),
            (vec![0, 0, 0, 0, 1, 255], InvalidArgument),
        ] {
            let heard: Vec<_> = said(vec![frame]).await.into_iter().map(|(message, _)| message).collect();
            assert_eq!(heard, [Err(code)]);
        }
    }
}
