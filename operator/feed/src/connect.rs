//! Connections to feed servers, direct or through a proxy, and only to targets that passed the address check.

use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use http_body_util::Empty;
use hyper::Request;
use hyper::client::conn::http1::handshake;
use hyper::header::{HOST, PROXY_AUTHORIZATION};
use hyper_util::rt::TokioIo;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{ClientConfig, RootCertStore};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use url::{Host, Url};

use crate::error::FetchError;
use crate::proxy::Proxy;
use crate::ssrf::Targets;

const HTTPS_PORT: u16 = 443;
const PROXY_AUTHENTICATION_REQUIRED: u16 = 407;

pub trait Stream: AsyncRead + AsyncWrite + Unpin + Send {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send> Stream for T {}

/// Trusts the browsers' root CAs, the host's CAs and `authorities`.
pub fn tls(authorities: impl IntoIterator<Item = CertificateDer<'static>>) -> Arc<ClientConfig> {
    let mut roots = RootCertStore { roots: webpki_roots::TLS_SERVER_ROOTS.to_vec() };
    roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    roots.add_parsable_certificates(authorities);
    #[expect(deprecated, reason = "deny.toml says why the provider is ring")]
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let config = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .expect("ring has the default versions")
        .with_root_certificates(roots)
        .with_no_client_auth();
    Arc::new(config)
}

pub struct Connection {
    pub stream: Box<dyn Stream>,
    /// Set if the stream ends at a proxy that forwards plain HTTP. The request then carries the whole URL.
    pub forwarded_by: Option<Proxy>,
}

pub async fn connect(
    url: &Url,
    proxy: Option<Proxy>,
    targets: &Targets,
    tls: &Arc<ClientConfig>,
) -> Result<Connection, FetchError> {
    let stream = match proxy {
        None => Box::new(dial(url, &allowed_addresses(url, targets).await?).await?),
        Some(proxy) => {
            let authorities = proxy_destinations(url, targets).await?;
            // A proxy takes the Host header from the URL, so a name that was replaced by its address needs a tunnel.
            if url.scheme() == "http" && authorities == [authority(url)] {
                return Ok(Connection {
                    stream: connect_to_proxy(&proxy, tls).await?,
                    forwarded_by: Some(proxy),
                });
            }
            tunnel_to_any(url, &authorities, &proxy, tls).await?
        }
    };
    Ok(Connection { stream: secure(url, stream, tls).await?, forwarded_by: None })
}

/// Returns the `host:port` values that a proxy may be asked for. A proxy could resolve a name to an internal address, so
/// it gets the checked addresses instead, unless feedTargets trusts the name.
async fn proxy_destinations(url: &Url, targets: &Targets) -> Result<Vec<String>, FetchError> {
    if is_trusted(url, targets) {
        return Ok(vec![authority(url)]);
    }
    match allowed_addresses(url, targets).await {
        Err(FetchError::Resolve { host, source }) => Err(FetchError::ResolveForProxy { host, source }),
        addresses => Ok(addresses?.iter().map(ToString::to_string).collect()),
    }
}

/// Tries the destinations in order, as [`dial`] does, and returns the last error if all of them fail.
async fn tunnel_to_any(
    url: &Url,
    authorities: &[String],
    proxy: &Proxy,
    tls: &Arc<ClientConfig>,
) -> Result<Box<dyn Stream>, FetchError> {
    let mut last_error = FetchError::Connect { host: host(url), source: no_address() };
    for authority in authorities {
        match tunnel(url, authority, proxy, connect_to_proxy(proxy, tls).await?).await {
            Ok(stream) => return Ok(stream),
            Err(error) => last_error = error,
        }
    }
    Err(last_error)
}

async fn tunnel(
    url: &Url,
    destination: &str,
    proxy: &Proxy,
    stream: Box<dyn Stream>,
) -> Result<Box<dyn Stream>, FetchError> {
    let mut request = Request::connect(destination).header(HOST, destination);
    if let Some(authorization) = &proxy.authorization {
        request = request.header(PROXY_AUTHORIZATION, authorization);
    }
    let request = request.body(Empty::<Bytes>::new()).map_err(|_| FetchError::Url(url.to_string()))?;
    let (mut sender, connection) = handshake(TokioIo::new(stream)).await?;
    tokio::spawn(connection.with_upgrades());
    let response = sender.send_request(request).await?;
    let status = response.status();
    if status.is_success() {
        return Ok(Box::new(TokioIo::new(hyper::upgrade::on(response).await?)));
    }
    let fix = match status.as_u16() {
        PROXY_AUTHENTICATION_REQUIRED => {
            "put the proxy's user and password into the proxy variable".to_owned()
        }
        _ if destination == authority(url) => {
            "allow the server on the proxy, or add it to NO_PROXY".to_owned()
        }
        _ => format!("if the proxy only accepts names, add {{host: {}}} to feedTargets", host(url)),
    };
    Err(FetchError::Tunnel { proxy: authority(&proxy.url), destination: destination.to_owned(), status, fix })
}

/// Connects to the proxy itself. The administrator chose it, so its address is not checked.
async fn connect_to_proxy(proxy: &Proxy, tls: &Arc<ClientConfig>) -> Result<Box<dyn Stream>, FetchError> {
    let opened = async {
        let stream = dial(&proxy.url, &resolve(&proxy.url).await?).await?;
        secure(&proxy.url, Box::new(stream), tls).await
    };
    opened.await.map_err(|error| FetchError::Proxy(Box::new(error)))
}

/// Starts TLS if the URL's scheme asks for it.
async fn secure(
    url: &Url,
    stream: Box<dyn Stream>,
    tls: &Arc<ClientConfig>,
) -> Result<Box<dyn Stream>, FetchError> {
    if url.scheme() == "http" {
        return Ok(stream);
    }
    let host = host(url).trim_matches(['[', ']']).to_owned();
    let name = ServerName::try_from(host.clone()).map_err(|_| FetchError::Url(url.to_string()))?;
    let secured = TlsConnector::from(tls.clone()).connect(name, stream).await;
    Ok(Box::new(secured.map_err(|source| FetchError::Connect { host, source })?))
}

/// Resolves the URL's host and drops the addresses that feeds must not be fetched from.
async fn allowed_addresses(url: &Url, targets: &Targets) -> Result<Vec<SocketAddr>, FetchError> {
    let addresses = resolve(url).await?;
    if is_trusted(url, targets) {
        return Ok(addresses);
    }
    let mut refusal = None;
    let mut allowed = Vec::new();
    for address in addresses {
        match targets.check(address) {
            Ok(()) => allowed.push(address),
            Err(kind) => refusal = Some(FetchError::Forbidden { host: host(url), address, kind }),
        }
    }
    match refusal {
        Some(refusal) if allowed.is_empty() => Err(refusal),
        _ => Ok(allowed),
    }
}

async fn resolve(url: &Url) -> Result<Vec<SocketAddr>, FetchError> {
    match url.host() {
        Some(Host::Ipv4(address)) => Ok(vec![(address, port(url)).into()]),
        Some(Host::Ipv6(address)) => Ok(vec![(address, port(url)).into()]),
        Some(Host::Domain(name)) => {
            let resolved = tokio::net::lookup_host((name, port(url))).await;
            Ok(resolved.map_err(|source| FetchError::Resolve { host: host(url), source })?.collect())
        }
        None => Err(FetchError::Url(url.to_string())),
    }
}

async fn dial(url: &Url, addresses: &[SocketAddr]) -> Result<TcpStream, FetchError> {
    let mut last_error = no_address();
    for address in addresses {
        match TcpStream::connect(address).await {
            Ok(stream) => return Ok(stream),
            Err(error) => last_error = error,
        }
    }
    Err(FetchError::Connect { host: host(url), source: last_error })
}

fn no_address() -> std::io::Error {
    std::io::Error::new(std::io::ErrorKind::NotFound, "the name has no address")
}

fn is_trusted(url: &Url, targets: &Targets) -> bool {
    url.domain().is_some_and(|name| targets.trusts(name, port(url)))
}

fn host(url: &Url) -> String {
    url.host_str().unwrap_or_default().to_owned()
}

fn port(url: &Url) -> u16 {
    url.port_or_known_default().unwrap_or(HTTPS_PORT)
}

fn authority(url: &Url) -> String {
    format!("{}:{}", host(url), port(url))
}
