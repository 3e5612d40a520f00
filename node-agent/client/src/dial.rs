//! Resolves the operator's addresses and opens a gRPC channel over TLS to the first one that answers.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::mpsc;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioIo;
use rustls::NamedGroup;
use sluice_proto::OPERATOR_NAME;
use sluice_seal::TrustAnchors;
use socket2::SockRef;
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};
use tonic::transport::{Certificate, Channel, ClientTlsConfig, Endpoint};
use tower::ServiceExt;

use crate::{ClientError, Config, Identity, Intervals};

/// HTTP/2 pings detect a hung operator. Heartbeats are more frequent than this, so a healthy operator is not pinged.
const PING_INTERVAL: Duration = Duration::from_secs(35);
const PING_TIMEOUT: Duration = Duration::from_secs(15);
const TCP_KEEPALIVE_INTERVAL: Duration = Duration::from_secs(1);

/// Resolves a comma-separated list of `HOST:PORT`. Names that fail to resolve are skipped, unless all of them fail.
pub(crate) async fn resolve(operators: &str) -> Result<Vec<SocketAddr>, ClientError> {
    let mut resolved = Vec::new();
    let mut last_error = None;
    for operator in operators.split(',') {
        let address = operator.rsplit_once(':');
        let is_well_formed =
            address.is_some_and(|(host, port)| !host.is_empty() && port.parse::<u16>().is_ok());
        if !is_well_formed {
            return Err(ClientError::Address(operator.into()));
        }
        match tokio::net::lookup_host(operator).await {
            Ok(addresses) => resolved.extend(addresses),
            Err(source) => last_error = Some(ClientError::Resolve { host: operator.into(), source }),
        }
    }
    match last_error {
        Some(error) if resolved.is_empty() => Err(error),
        _ => Ok(resolved),
    }
}

/// Returns the addresses in the files of `directory`, one `IP:PORT` each. Other entries are ignored, such as the subdirectories
/// that a kubelet keeps in a mounted ConfigMap.
pub(crate) async fn published(directory: Option<&Path>) -> Vec<SocketAddr> {
    let mut addresses = Vec::new();
    let Some(directory) = directory else { return addresses };
    let Ok(mut entries) = tokio::fs::read_dir(directory).await else { return addresses };
    while let Ok(Some(entry)) = entries.next_entry().await {
        let text = tokio::fs::read_to_string(entry.path()).await.unwrap_or_default();
        if let Ok(address) = text.trim().parse::<SocketAddr>() {
            addresses.push(address);
        }
    }
    addresses
}

/// Returns the addresses to which a single operator may have moved.
pub(crate) async fn candidates(directory: Option<&Path>) -> Vec<SocketAddr> {
    let Some(directory) = directory else { return Vec::new() };
    let text = tokio::fs::read_to_string(directory.join("candidates")).await.unwrap_or_default();
    text.lines().filter_map(|line| line.parse().ok()).collect()
}

/// How long an endpoint may take to answer before the next one is dialled.
const NEXT_DIAL_DELAY: Duration = Duration::from_millis(300);
/// The longest time until every endpoint has been dialled, and the interval at which a closed port is dialled again.
pub(crate) const DIAL_ROUND: Duration = Duration::from_secs(2);

/// Connects to the first endpoint that answers. If one is slow, the next is dialled in parallel. Closed ports are retried until
/// every endpoint has failed once, because an operator may start while a dead host times out.
pub(crate) async fn connect_any(
    endpoints: &[SocketAddr],
    config: &Config,
    identity: Option<&Identity>,
) -> Result<(SocketAddr, Channel), ClientError> {
    let dial = |endpoint, is_retry| async move {
        if is_retry {
            sleep(DIAL_ROUND).await;
        }
        (endpoint, is_retry, connect(endpoint, config, identity).await)
    };
    let mut failure = ClientError::Closed;
    let mut failed_endpoints = 0;
    let mut undialled = endpoints.iter();
    let mut dialling = FuturesUnordered::new();

    while failed_endpoints < endpoints.len() {
        if let Some(endpoint) = undialled.next() {
            dialling.push(dial(*endpoint, false));
        }
        let delay = NEXT_DIAL_DELAY.min(DIAL_ROUND / endpoints.len() as u32);
        let Ok(Some((endpoint, is_retry, result))) = timeout(delay, dialling.next()).await else { continue };
        let error = match result {
            Ok(channel) => return Ok((endpoint, channel)),
            Err(error) => error,
        };

        if error.is_refused() {
            dialling.push(dial(endpoint, true));
        }
        // Most candidates have a closed port, so any other error is more useful to report.
        if failed_endpoints == 0 || !error.is_refused() {
            failure = error;
        }
        if !is_retry {
            failed_endpoints += 1;
        }
    }
    Err(failure)
}

/// Opens a TLS channel that trusts only the operator's CA. Presents `identity` as the client certificate, if given.
async fn connect(
    endpoint: SocketAddr,
    config: &Config,
    identity: Option<&Identity>,
) -> Result<Channel, ClientError> {
    prefer_x25519();
    let ca = read(&config.ca).await?;
    let mut tls = ClientTlsConfig::new().ca_certificate(Certificate::from_pem(ca)).domain_name(OPERATOR_NAME);
    if let Some(identity) = identity {
        tls =
            tls.identity(tonic::transport::Identity::from_pem(&identity.certificate, &identity.private_key));
    }

    let failed = |source| ClientError::Connect { endpoint: endpoint.to_string(), source };
    let (opened, sockets) = mpsc::channel();
    let tcp = connector(&config.intervals).map_response(move |stream: TokioIo<TcpStream>| {
        // The receiver is gone when the channel reconnects by itself later.
        _ = opened.send(SockRef::from(stream.inner()).try_clone());
        stream
    });
    let channel = Endpoint::from_shared(format!("https://{endpoint}"))
        .and_then(|endpoint| endpoint.tls_config(tls))
        .map_err(failed)?
        .connect_timeout(config.intervals.connect + config.intervals.handshake)
        .http2_keep_alive_interval(PING_INTERVAL)
        .keep_alive_timeout(PING_TIMEOUT)
        .keep_alive_while_idle(true)
        .connect_with_connector(tcp)
        .await
        .map_err(failed)?;

    // The user timeout starts at the first unacknowledged segment, which can be sent up to one keepalive interval after the host
    // failed.
    let user_timeout =
        config.intervals.dead_peer.saturating_sub(TCP_KEEPALIVE_INTERVAL).max(TCP_KEEPALIVE_INTERVAL);
    let result = sockets.try_iter().try_for_each(|socket| socket?.set_tcp_user_timeout(Some(user_timeout)));
    if let Err(error) = result {
        tracing::debug!(%error, "cannot set the socket's timeout; detecting an operator host failure will take longer");
    }
    Ok(channel)
}

fn connector(intervals: &Intervals) -> HttpConnector {
    let mut tcp = HttpConnector::new();
    tcp.enforce_http(false);
    tcp.set_nodelay(true);
    tcp.set_connect_timeout(Some(intervals.connect));
    tcp.set_keepalive(Some(TCP_KEEPALIVE_INTERVAL));
    tcp.set_keepalive_interval(Some(TCP_KEEPALIVE_INTERVAL));
    tcp.set_tcp_user_timeout(Some(intervals.dead_peer));
    tcp
}

/// Loads the CA certificates against which plan signatures are verified.
pub(crate) async fn trust(config: &Config) -> Result<TrustAnchors, ClientError> {
    let trust = TrustAnchors::from_pem(&read(&config.ca).await?);
    trust.map_err(|source| ClientError::Authority { path: config.ca.clone(), source })
}

pub(crate) async fn read(path: &Path) -> Result<String, ClientError> {
    let text = tokio::fs::read(path).await.and_then(|bytes| sluice_text::decode(&bytes));
    text.map_err(|source| ClientError::File { path: path.to_owned(), source })
}

/// rustls offers P-384 first. The operator would ask for X25519 instead, which costs a round trip and a wasted key.
fn prefer_x25519() {
    #[expect(deprecated, reason = "deny.toml says why the provider is ring")]
    let mut provider = rustls::crypto::ring::default_provider();
    provider.kx_groups.sort_by_key(|group| group.name() != NamedGroup::X25519);
    // tonic uses the process's default provider. Installing it fails if it is already installed.
    let _ = provider.install_default();
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn x25519_is_the_first_key_exchange() {
        prefer_x25519();
        let provider = rustls::crypto::CryptoProvider::get_default().expect("a provider");
        assert_eq!(provider.kx_groups[0].name(), NamedGroup::X25519);
    }

    #[tokio::test]
    async fn address_without_a_port_is_rejected() {
        for bad in ["operator", "operator:", ":9443", "operator:https"] {
            let error = resolve(bad).await.expect_err("no HOST:PORT");
            assert_eq!(error.to_string(), format!("operator address `{bad}` is not in the form HOST:PORT"));
        }
        assert_eq!(
            resolve("[::1]:9443").await.expect("an address"),
            ["[::1]:9443".parse().expect("an address")]
        );
        let several = resolve("192.0.2.1:1,192.0.2.2:1").await.expect("addresses");
        assert_eq!(
            several,
            ["192.0.2.1:1", "192.0.2.2:1"].map(|address| address.parse().expect("an address"))
        );
    }
}
