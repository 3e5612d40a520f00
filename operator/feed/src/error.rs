//! The reasons why a download fails.

use std::net::SocketAddr;
use std::time::Duration;

use hyper::StatusCode;
use sluice_policy::redact_url;
use url::Url;

pub const MAX_REDIRECTS: usize = 5;

#[derive(Debug, thiserror::Error)]
pub enum FetchError {
    #[error("\"{}\" is not an HTTP or HTTPS URL: write one such as https://feeds.example/drop.txt", redact_url(.0))]
    Url(String),
    #[error("{host} cannot be resolved: {source}")]
    Resolve { host: String, source: std::io::Error },
    #[error(
        "{host} is {address}, {kind}, which is blocked for feeds: to allow it, list it in feedTargets of the fleet \
         configuration"
    )]
    Forbidden { host: String, address: SocketAddr, kind: &'static str },
    #[error("{host}: cannot connect: {source}")]
    Connect { host: String, source: std::io::Error },
    #[error("the response is incomplete: {0}")]
    Http(#[from] hyper::Error),
    #[error("the server returned {0}")]
    Status(StatusCode),
    #[error("the server returned {status}: {reason:?}")]
    Refused { status: StatusCode, reason: String },
    #[error("the server has not answered within {0:?}")]
    NoAnswer(Duration),
    #[error("the server returned {status} with Retry-After: the next attempt waits at least {} s", .delay.as_secs())]
    RetryAfter { status: StatusCode, delay: Duration },
    #[error("{0} is not an HTTP or HTTPS proxy URL: write one such as http://proxy.example:3128")]
    ProxyVariable(&'static str),
    #[error("the proxy cannot be reached: {0}")]
    Proxy(Box<FetchError>),
    #[error("the proxy {proxy} returned {status} to CONNECT {destination}: {fix}")]
    Tunnel { proxy: String, destination: String, status: StatusCode, fix: String },
    #[error(
        "{host} cannot be resolved, so its address cannot be checked ({source}): to let the proxy resolve it, add \
         {{host: {host}}} to feedTargets of the fleet configuration"
    )]
    ResolveForProxy { host: String, source: std::io::Error },
    #[error("the server sent more than {MAX_REDIRECTS} redirects")]
    Redirects,
    #[error("the server sent a redirect with a missing or invalid Location header")]
    NoLocation,
    #[error("the server redirects from https to {}, which is insecure", redact_url(.0.as_str()))]
    Downgrade(Url),
    #[error("{0}: provide the secret, or correct feedCredentials in the fleet configuration")]
    Credential(String),
    #[error(
        "the server redirects to a URL of another server that contains the secret: use the final URL as the feed"
    )]
    SecretInRedirect,
    #[error(
        "the server returned {status} after a redirect to {}, which got no secret: if you trust that URL, shorten the \
         url in feedCredentials to cover it", redact_url(.url.as_str())
    )]
    SecretWithheld { status: StatusCode, url: Box<Url> },
    #[error("has more than {limit} bytes: raise maxBytes if that is right")]
    TooLarge { limit: u64 },
    #[error("timed out after {0:?}: raise timeout if the server is slow")]
    Timeout(Duration),
    #[error("cannot be decompressed, or is truncated: {0}")]
    Gzip(String),
}
