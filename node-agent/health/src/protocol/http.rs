//! The HTTP probe.

use std::error::Error;
use std::ops::Range;
use std::time::Duration;

use http::{Request, header};
use http_body_util::{BodyExt, Empty, Limited};
use hyper::body::Bytes;
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::client::{Stream, USER_AGENT, root_cause};
use crate::attempt::Outcome;

const HEALTHY: Range<u16> = 200..400;
/// Limits on reading the response's body, which does not affect the result.
const MAX_BODY_BYTES: usize = 16 * 1024;
const BODY_TIMEOUT: Duration = Duration::from_millis(250);
/// The limit in bytes on the response's headers.
const MAX_HEADER_BYTES: usize = 64 * 1024;

/// The request has no `Connection: close`. This side therefore closes first, and the backend keeps no TIME_WAIT state.
pub(super) async fn get(stream: impl Stream, host: &str, path: &str) -> Outcome {
    match status(stream, host, path).await {
        Ok(status) if HEALTHY.contains(&status) => Ok(()),
        Ok(status) => Err(format!("GET {path} returned status {status}")),
        Err(error) => Err(format!("GET {path} failed: {}", root_cause(&*error))),
    }
}

async fn status(stream: impl Stream, host: &str, path: &str) -> Result<u16, Box<dyn Error + Send + Sync>> {
    let request = Request::get(path)
        .header(header::HOST, host)
        .header(header::USER_AGENT, USER_AGENT)
        .header(header::ACCEPT, "*/*")
        .body(Empty::<Bytes>::new())?;

    let mut builder = http1::Builder::new();
    builder.title_case_headers(true).max_buf_size(MAX_HEADER_BYTES);
    let (mut sender, connection) = builder.handshake(TokioIo::new(stream)).await?;
    // Dropping the set closes the connection.
    let mut tasks = JoinSet::new();
    tasks.spawn(connection);

    let response = sender.send_request(request).await?;
    let status = response.status().as_u16();

    // Closing with unread data would reset the connection, which servers log as an error.
    tokio::spawn(timeout(BODY_TIMEOUT, async move {
        _ = Limited::new(response.into_body(), MAX_BODY_BYTES).collect().await.is_ok();
        drop(sender);
        tasks.join_next().await;
    }));
    Ok(status)
}
