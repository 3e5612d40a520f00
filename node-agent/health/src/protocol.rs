//! The application protocols of the probes. They run over any byte stream.

mod client;
mod grpc;
mod http;
mod tls;

use std::net::SocketAddr;

use sluice_plan::Probe;

use crate::attempt::{Deadline, Outcome};
use client::Stream;

/// Runs a probe over an open connection to `address`.
pub(crate) async fn run(
    probe: &Probe,
    stream: impl Stream,
    address: SocketAddr,
    deadline: Deadline,
) -> Outcome {
    let stream: Box<dyn Stream> = Box::new(stream);
    match probe {
        Probe::Tcp | Probe::Udp { .. } | Probe::Tunnel => Ok(()),
        Probe::Http { path, host, tls } => {
            let host = if host.is_empty() { address.to_string() } else { host.clone() };
            let name = tls::server_name(&host, address.ip());
            let stream = if *tls { tls::connect(stream, name, b"http/1.1", deadline).await? } else { stream };
            let outcome = deadline.limit(http::get(stream, &host, path)).await;
            outcome.unwrap_or_else(|| Err(format!("GET {path} got no response within {deadline}")))
        }
        Probe::Grpc { service, tls } => {
            let stream =
                if *tls { tls::connect(stream, address.ip().into(), b"h2", deadline).await? } else { stream };
            let outcome = deadline.limit(grpc::check(stream, address, service, *tls)).await;
            outcome.unwrap_or_else(|| Err(format!("the gRPC health check got no response within {deadline}")))
        }
    }
}

/// Passes if a UDP reply contains `expected`.
pub(crate) fn check_datagram(reply: &[u8], expected: &[u8]) -> Outcome {
    if expected.is_empty() || reply.windows(expected.len()).any(|window| window == expected) {
        return Ok(());
    }
    Err(format!("the UDP reply does not contain \"{}\"", expected.escape_ascii()))
}
