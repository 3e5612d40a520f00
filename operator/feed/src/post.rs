//! Sends a webhook request, with the same proxy settings and target checks as a feed.

use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Incoming;
use hyper::header::{CONTENT_TYPE, HeaderValue};
use hyper::{Method, Request};
use tokio::time::timeout;
use url::Url;

use crate::error::FetchError;
use crate::fetch::{Fetcher, Validators};
use crate::ssrf::Targets;

/// A longer body is a web page, and not a reason.
const MAX_REASON_BYTES: usize = 256;

impl Fetcher {
    /// Posts a JSON document. Redirects are not followed.
    ///
    /// # Errors
    /// The target is forbidden or unreachable, or does not answer with a 2xx status `within` the time.
    pub async fn post_json(
        &self,
        url: &Url,
        body: Bytes,
        within: Duration,
        targets: &Targets,
    ) -> Result<(), FetchError> {
        let as_post = |request: Request<_>| {
            let mut request = request.map(|_| Full::new(body));
            *request.method_mut() = Method::POST;
            request.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
            request
        };
        let validators = Validators::default();
        let exchange = async {
            let response = self.send(url, &validators, targets, as_post).await?;
            let status = response.status();
            if status.is_success() {
                return Ok(());
            }
            Err(match reason(response.into_body()).await {
                Some(reason) => FetchError::Refused { status, reason },
                None => FetchError::Status(status),
            })
        };
        timeout(within, exchange).await.unwrap_or(Err(FetchError::NoAnswer(within)))
    }
}

/// Returns the text of a short body.
async fn reason(body: Incoming) -> Option<String> {
    let bytes = Limited::new(body, MAX_REASON_BYTES).collect().await.ok()?.to_bytes();
    let text = String::from_utf8_lossy(bytes.trim_ascii());
    (!text.is_empty()).then(|| text.into_owned())
}
