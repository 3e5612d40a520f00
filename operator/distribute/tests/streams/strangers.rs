//! Tests the limits on clients that have no valid certificate.

use std::future::poll_fn;
use std::time::Duration;

use axum::http::Request;
use bytes::Bytes;
use futures::stream::{self, FuturesUnordered, StreamExt};
use http_body::Frame;
use http_body_util::StreamBody;
use rcgen::{CertificateParams, KeyPair};
use sluice_distribute::Limits;
use sluice_proto::v1::EnrollRequest;
use sluice_proto::v1::enrollment_client::EnrollmentClient;
use tokio::time::{sleep, timeout};
use tonic::client::GrpcService;
use tonic::transport::Channel;
use tonic::{Code, Status};

use super::agent::{Stream, channel, enroll, hello, join, try_channel};
use super::operator::{PATIENCE, state};
use super::start;

/// Announces a request of `length` bytes, sends none of them, and returns the status code.
async fn unfinished(mut channel: Channel, length: u32) -> Code {
    let head = Bytes::from([&[0][..], &length.to_be_bytes()].concat());
    let body = StreamBody::new(stream::iter([Ok::<_, Status>(Frame::data(head))]).chain(stream::pending()));
    let request = Request::post("/sluice.v1.Enrollment/Enroll").header("content-type", "application/grpc");
    poll_fn(|context| channel.poll_ready(context)).await.unwrap();
    let answer = channel.call(request.body(tonic::body::Body::new(body)).unwrap());
    let answer = timeout(PATIENCE, answer).await.expect("an answer in time").unwrap();
    Status::from_header_map(answer.headers()).unwrap().code()
}

async fn renewal(channel: Channel) -> Code {
    let csr = CertificateParams::default().serialize_request(&KeyPair::generate().unwrap()).unwrap();
    let request = EnrollRequest { csr: csr.der().to_vec(), ..EnrollRequest::default() };
    EnrollmentClient::new(channel).enroll(request).await.map_or_else(|status| status.code(), |_| Code::Ok)
}

#[tokio::test]
async fn oversized_and_unfinished_requests_are_rejected() {
    let limits = Limits { hello: Duration::from_secs(1), ..Limits::default() };
    let (_push, operator) = start(state(1, "one"), limits).await;
    let stranger = channel(&operator, None).await;
    assert_eq!(unfinished(stranger.clone(), 1 << 20).await, Code::OutOfRange);
    assert_eq!(unfinished(stranger, 100).await, Code::DeadlineExceeded);
}

#[tokio::test]
async fn unauthenticated_call_limit_does_not_affect_nodes() {
    let (_push, operator) = start(state(1, "one"), Limits { unauthenticated: 2, ..Limits::default() }).await;
    let identity = join(&operator, "edge-1").await;
    let stranger = channel(&operator, None).await;
    let mut calls: FuturesUnordered<_> = (0..3).map(|_| unfinished(stranger.clone(), 100)).collect();
    assert_eq!(calls.next().await, Some(Code::ResourceExhausted));
    enroll(&operator, Some(&identity), "", &KeyPair::generate().unwrap()).await.unwrap();
}

#[tokio::test]
async fn unauthenticated_connection_limit_does_not_affect_nodes() {
    let (_push, operator) = start(state(1, "one"), Limits { unauthenticated: 1, ..Limits::default() }).await;
    let identity = join(&operator, "edge-1").await;
    let answered = async || {
        let stranger = try_channel(&operator, None).await.ok()?;
        (renewal(stranger.clone()).await == Code::Unauthenticated).then_some(stranger)
    };
    // Poll, because no event signals that the enrollment connection has released its slot.
    let first = async {
        loop {
            if let Some(stranger) = answered().await {
                break stranger;
            }
        }
    };
    let _first = timeout(PATIENCE, first).await.expect("a place is free again");
    assert!(answered().await.is_none());
    Stream::open(&operator, Some(&identity), hello("edge-1")).await.unwrap().update().await;
}

#[tokio::test]
async fn certificate_expires_on_an_open_connection() {
    let certificate = Duration::from_secs(4);
    let (_push, operator) = start(state(1, "one"), Limits { certificate, ..Limits::default() }).await;
    let standing = channel(&operator, Some(&join(&operator, "edge-1").await)).await;
    assert_eq!(renewal(standing.clone()).await, Code::Ok);
    // A certificate is valid until the end of its last second.
    sleep(certificate + Duration::from_secs(1)).await;
    assert_eq!(renewal(standing).await, Code::Unauthenticated);
}
