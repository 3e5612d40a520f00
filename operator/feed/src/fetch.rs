//! Downloads a feed once, and follows its redirects.

use std::sync::Arc;
use std::time::SystemTime;

use bytes::Bytes;
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::header::{
    ACCEPT_ENCODING, CONNECTION, CONTENT_LENGTH, ETAG, HOST, HeaderMap, HeaderName, IF_MODIFIED_SINCE,
    IF_NONE_MATCH, LAST_MODIFIED, LOCATION, PROXY_AUTHORIZATION, TRANSFER_ENCODING, USER_AGENT,
};
use hyper::{Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use rustls::ClientConfig;
use rustls::pki_types::CertificateDer;
use serde::{Deserialize, Serialize};
use sluice_policy::Feed;
use tokio::time::timeout;
use url::{Position, Url};

use crate::body;
use crate::connect::{Connection, connect, tls};
use crate::credentials::Credential;
use crate::error::{FetchError, MAX_REDIRECTS};
use crate::proxy::{Proxies, Proxy};
use crate::retry::retry_after;
use crate::shared::SharedDatabases;
use crate::ssrf::Targets;

/// The HTTP cache validators for a conditional request.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Validators {
    pub etag: Option<String>,
    pub last_modified: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Fetched {
    Unchanged,
    New { bytes: Vec<u8>, validators: Validators },
}

#[derive(Clone)]
pub struct Fetcher {
    tls: Arc<ClientConfig>,
    proxies: Proxies,
    pub(crate) databases: Arc<SharedDatabases>,
}

impl Default for Fetcher {
    /// Trusts the usual certificate authorities and uses the proxy variables of this process.
    fn default() -> Fetcher {
        Fetcher::new([], Proxies::from_env())
    }
}

impl Fetcher {
    /// Trusts `authorities` in addition to the usual ones.
    pub fn new(authorities: impl IntoIterator<Item = CertificateDer<'static>>, proxies: Proxies) -> Fetcher {
        Fetcher { tls: tls(authorities), proxies, databases: Arc::default() }
    }

    /// # Errors
    /// The target is forbidden, or the download fails, is incomplete or exceeds a limit.
    pub(crate) async fn fetch(
        &self,
        feed: &Feed,
        cached: &Validators,
        targets: &Targets,
        credential: Option<&Credential>,
    ) -> Result<Fetched, FetchError> {
        let outcome = timeout(feed.timeout, self.follow(feed, cached, targets, credential)).await;
        outcome.unwrap_or(Err(FetchError::Timeout(feed.timeout)))
    }

    /// Follows redirects itself, so that the target of each one is checked.
    async fn follow(
        &self,
        feed: &Feed,
        cached: &Validators,
        targets: &Targets,
        credential: Option<&Credential>,
    ) -> Result<Fetched, FetchError> {
        let mut url = Url::parse(&feed.url).map_err(|_| FetchError::Url(feed.url.clone()))?;
        let mut header = credential.and_then(|credential| credential.header.clone());
        if let Some(credential) = credential {
            credential.fill(&mut url);
        }
        let is_conditional = *cached != Validators::default();
        for _ in 0..=MAX_REDIRECTS {
            if !matches!(url.scheme(), "http" | "https") {
                return Err(FetchError::Url(url.to_string()));
            }
            let authorize = |mut request: Request<_>| {
                request.headers_mut().extend(header.clone());
                request
            };
            let response = self.send(&url, cached, targets, authorize).await?;
            match response.status() {
                StatusCode::OK => return read_response(response, feed.max_bytes).await,
                StatusCode::NOT_MODIFIED if is_conditional => {
                    return Ok(Fetched::Unchanged);
                }
                status if status.is_redirection() && status != StatusCode::NOT_MODIFIED => {
                    url = redirect_target(&url, &response)?;
                    if let Some(credential) = credential
                        && !credential.covers(&url)
                    {
                        // The header is never restored, so that another server cannot redirect to an authenticated request
                        // of its choice.
                        header = None;
                        credential.remove_from(&mut url)?;
                    }
                }
                status @ (StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN)
                    if credential.is_some_and(|credential| !credential.covers(&url)) =>
                {
                    return Err(FetchError::SecretWithheld { status, url: Box::new(url) });
                }
                status => {
                    return Err(match retry_after(response.headers(), SystemTime::now()) {
                        Some(delay) => FetchError::RetryAfter { status, delay },
                        None => FetchError::Status(status),
                    });
                }
            }
        }
        Err(FetchError::Redirects)
    }

    /// Builds a GET request, lets `adapt` change it, and sends it.
    pub(crate) async fn send(
        &self,
        url: &Url,
        cached: &Validators,
        targets: &Targets,
        adapt: impl FnOnce(Request<Full<Bytes>>) -> Request<Full<Bytes>>,
    ) -> Result<Response<Incoming>, FetchError> {
        let proxy = self.proxies.select(url)?;
        let Connection { stream, forwarded_by } = connect(url, proxy, targets, &self.tls).await?;
        let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
        // The task ends with the response, or when the request is dropped.
        tokio::spawn(connection);
        Ok(sender.send_request(adapt(request(url, cached, forwarded_by)?)).await?)
    }
}

async fn read_response(response: Response<Incoming>, max_bytes: u64) -> Result<Fetched, FetchError> {
    let validators = validators(response.headers());
    let is_whole = delimits_body(response.headers());
    let mut bytes = body::read(response.into_body(), max_bytes).await?;
    if is_whole {
        // The body is complete, so its last line is not truncated.
        bytes.push(b'\n');
    }
    Ok(Fetched::New { bytes, validators })
}

fn request(url: &Url, cached: &Validators, proxy: Option<Proxy>) -> Result<Request<Full<Bytes>>, FetchError> {
    let target = match proxy {
        Some(_) => format!("http://{}", &url[Position::BeforeHost..Position::AfterQuery]),
        None => url[Position::BeforePath..Position::AfterQuery].to_owned(),
    };
    let mut request = Request::get(target)
        .header(HOST, &url[Position::BeforeHost..Position::AfterPort])
        .header(USER_AGENT, concat!("sluice/", env!("CARGO_PKG_VERSION")))
        .header(ACCEPT_ENCODING, "gzip")
        .header(CONNECTION, "close");
    for (name, value) in [(IF_NONE_MATCH, &cached.etag), (IF_MODIFIED_SINCE, &cached.last_modified)] {
        if let Some(value) = value {
            request = request.header(name, value);
        }
    }
    if let Some(authorization) = proxy.and_then(|proxy| proxy.authorization) {
        request = request.header(PROXY_AUTHORIZATION, authorization);
    }
    request.body(Full::default()).map_err(|_| FetchError::Url(url.to_string()))
}

fn redirect_target(url: &Url, response: &Response<Incoming>) -> Result<Url, FetchError> {
    let location = text(response.headers(), LOCATION).ok_or(FetchError::NoLocation)?;
    let next = url.join(&location).map_err(|_| FetchError::NoLocation)?;
    if url.scheme() == "https" && next.scheme() != "https" {
        return Err(FetchError::Downgrade(next));
    }
    Ok(next)
}

fn validators(headers: &HeaderMap) -> Validators {
    Validators { etag: text(headers, ETAG), last_modified: text(headers, LAST_MODIFIED) }
}

/// Whether the headers delimit the body. Otherwise a broken connection looks like the end of the body.
fn delimits_body(headers: &HeaderMap) -> bool {
    headers.contains_key(CONTENT_LENGTH) || headers.contains_key(TRANSFER_ENCODING)
}

fn text(headers: &HeaderMap, name: HeaderName) -> Option<String> {
    headers.get(name)?.to_str().ok().map(str::to_owned)
}
