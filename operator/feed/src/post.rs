//! Sends a webhook request, with the same proxy settings and target checks as a feed.

use std::time::Duration;

use bytes::Bytes;
use http_body_util::Full;
use hyper::header::{CONTENT_TYPE, HeaderValue};
use hyper::{Method, Request};
use tokio::time::timeout;
use url::Url;

use crate::error::FetchError;
use crate::fetch::{Fetcher, Validators};
use crate::ssrf::Targets;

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
        let sent = timeout(within, self.send(url, &validators, targets, as_post)).await;
        let status = sent.unwrap_or(Err(FetchError::Timeout(within)))?.status();
        if status.is_success() { Ok(()) } else { Err(FetchError::Status(status)) }
    }
}
