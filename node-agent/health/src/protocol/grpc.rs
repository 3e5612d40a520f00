//! The gRPC probe, which calls `grpc.health.v1.Health/Check`.

use std::future::ready;
use std::io;
use std::net::SocketAddr;

use http::Uri;
use hyper_util::rt::TokioIo;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Status};
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_client::HealthClient;

use super::client::{Stream, USER_AGENT, root_cause};
use crate::attempt::Outcome;

/// The limit in bytes on the response, which has one field.
const MAX_RESPONSE_BYTES: usize = 1024;

/// `stream` is already encrypted if `is_tls` is set.
pub(super) async fn check(stream: impl Stream, address: SocketAddr, service: &str, is_tls: bool) -> Outcome {
    let channel = channel(stream, address, is_tls).await?;
    let mut client = HealthClient::new(channel).max_decoding_message_size(MAX_RESPONSE_BYTES);
    let response = client.check(HealthCheckRequest { service: service.to_owned() }).await;
    match response.map_err(|status| explain(&status, service))?.get_ref().status() {
        ServingStatus::Serving => Ok(()),
        status => Err(format!("the gRPC health check returned {}", status.as_str_name())),
    }
}

async fn channel(stream: impl Stream, address: SocketAddr, is_tls: bool) -> Result<Channel, String> {
    let scheme = if is_tls { "https" } else { "http" };
    let origin: Uri = format!("{scheme}://{address}").parse().map_err(|error| failed(&error))?;
    // With `https` here, tonic would add a second layer of TLS.
    let endpoint = Endpoint::from_static("http://backend").origin(origin).user_agent(USER_AGENT);
    let mut stream = Some(TokioIo::new(stream));
    let connector = tower::service_fn(move |_: Uri| {
        ready(stream.take().ok_or_else(|| io::Error::other("the server closed the connection")))
    });
    let endpoint = endpoint.map_err(|error| failed(&error))?;
    endpoint.connect_with_connector(connector).await.map_err(|error| failed(&error))
}

/// The server's own message is left out, because it has no size limit and may differ on every call.
fn explain(status: &Status, service: &str) -> String {
    match (std::error::Error::source(status), status.code()) {
        (Some(cause), _) => failed(cause),
        (None, Code::Unimplemented) => "the server does not implement grpc.health.v1.Health".to_owned(),
        (None, Code::NotFound) => format!("the gRPC server does not know the service \"{service}\""),
        (None, code) => format!("the gRPC health check failed with code {code:?}"),
    }
}

fn failed(error: &dyn std::error::Error) -> String {
    format!("the gRPC health check failed: {}", root_cause(error))
}
