//! Limits callers without a client certificate: enrolling nodes, the CLI in a cluster, and anyone else who can reach the port.
//! Their resource use is bounded and separate from that of authenticated callers.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::extract::Request;
use axum::middleware::{Next, from_fn};
use axum::response::Response;
use futures::stream;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, timeout_at};
use tokio_stream::{Stream, StreamExt};
use tonic::Status;
use tonic::transport::server::{Connected, TcpConnectInfo, TlsConnectInfo};

/// The size limit in bytes for services that accept unauthenticated calls. A request is read completely before it is
/// authenticated.
pub const LARGEST_REQUEST: usize = 16 << 10;

type Handshake = TlsConnectInfo<TcpConnectInfo>;

/// Allows `limit` concurrent calls without a client certificate. Each must send its request within `body_timeout`.
pub fn limit_calls(routes: Router, limit: usize, body_timeout: Duration) -> Router {
    let permits = Arc::new(Semaphore::new(limit));
    routes.layer(from_fn(move |request, next| limited_call(permits.clone(), body_timeout, request, next)))
}

async fn limited_call(
    permits: Arc<Semaphore>,
    body_timeout: Duration,
    request: Request,
    next: Next,
) -> Response {
    if request.extensions().get().and_then(Handshake::peer_certs).is_some() {
        return next.run(request).await;
    }
    let Ok(_permit) = permits.try_acquire() else {
        return Status::resource_exhausted("too many unauthenticated requests; retry later").into_http();
    };
    next.run(request.map(|body| with_deadline(body, Instant::now() + body_timeout))).await
}

fn with_deadline(body: Body, deadline: Instant) -> Body {
    Body::from_stream(stream::try_unfold(body.into_data_stream(), move |mut rest| async move {
        let next = timeout_at(deadline, rest.try_next()).await;
        let next =
            next.map_err(|_| axum::Error::new(Status::deadline_exceeded("the request is incomplete")))?;
        next.map(|chunk| chunk.map(|bytes| (bytes, rest)))
    }))
}

/// Allows `limit` connections without a client certificate, and closes further ones.
pub fn limit_connections<C: Connected<ConnectInfo = Handshake>>(
    incoming: impl Stream<Item = io::Result<C>>,
    limit: usize,
) -> impl Stream<Item = io::Result<LimitedConnection<C>>> {
    let permits = Arc::new(Semaphore::new(limit));
    let admit = move |connection: C| {
        let has_certificate = connection.connect_info().peer_certs().is_some();
        let _permit = if has_certificate { None } else { Some(permits.clone().try_acquire_owned().ok()?) };
        Some(LimitedConnection { connection, _permit })
    };
    incoming.filter_map(move |connection| connection.map(&admit).transpose())
}

/// A connection that holds its permit until it closes.
pub struct LimitedConnection<C> {
    connection: C,
    _permit: Option<OwnedSemaphorePermit>,
}

impl<C: Connected> Connected for LimitedConnection<C> {
    type ConnectInfo = C::ConnectInfo;

    fn connect_info(&self) -> C::ConnectInfo {
        self.connection.connect_info()
    }
}

impl<C: AsyncRead + Unpin> AsyncRead for LimitedConnection<C> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context, into: &mut ReadBuf) -> Poll<io::Result<()>> {
        Pin::new(&mut self.connection).poll_read(cx, into)
    }
}

impl<C: AsyncWrite + Unpin> AsyncWrite for LimitedConnection<C> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.connection).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context,
        parts: &[IoSlice],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.connection).poll_write_vectored(cx, parts)
    }

    fn is_write_vectored(&self) -> bool {
        self.connection.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context) -> Poll<io::Result<()>> {
        Pin::new(&mut self.connection).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context) -> Poll<io::Result<()>> {
        Pin::new(&mut self.connection).poll_shutdown(cx)
    }
}
