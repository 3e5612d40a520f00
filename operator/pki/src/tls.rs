//! The operator's TLS listener.

use std::io;
use std::net::SocketAddr;
use std::os::fd::AsFd;
use std::sync::Arc;
use std::time::Duration;

use libc::POLLRDHUP;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use rustls::server::WebPkiClientVerifier;
use rustls::version::TLS13;
use rustls::{RootCertStore, ServerConfig};
use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::{Semaphore, mpsc};
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;
use tokio_stream::wrappers::ReceiverStream;

use crate::crypto_provider;
use crate::{Credentials, PkiError};

const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// The time that a rejected client has to read the TLS alert.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(1);
/// Limits concurrent handshakes, and so the resources that unauthenticated clients can hold.
const MAX_HANDSHAKES: usize = 512;
/// The default of `net.core.somaxconn`. If the backlog is full, the kernel drops SYNs, and clients retry seconds later.
const BACKLOG: u32 = 4096;
/// The kernel probes an idle connection at this interval, and closes it after [`TCP_USER_TIMEOUT`] without an acknowledgement.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(3);
const TCP_USER_TIMEOUT: Duration = Duration::from_secs(9);
/// The pause after `accept` fails, for example for lack of file descriptors.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(50);

/// TLS for the operator's port. A client certificate is verified when it is given and may be absent, because an agent
/// that joins has none yet: each service decides by [`Peer::of`](crate::Peer::of).
pub fn server_tls(credentials: Arc<Credentials>) -> Result<Arc<ServerConfig>, PkiError> {
    let unusable_ca = |reason: String| PkiError::Authority { part: "certificate", reason };
    let mut roots = RootCertStore::empty();
    for root in CertificateDer::pem_slice_iter(credentials.authority().pem().as_bytes()) {
        let root = root.map_err(|error| unusable_ca(error.to_string()))?;
        roots.add(root).map_err(|error| unusable_ca(error.to_string()))?;
    }
    let provider = Arc::new(crypto_provider());
    let clients = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider.clone());
    let clients = clients.allow_unauthenticated().build().map_err(|error| unusable_ca(error.to_string()))?;
    let config = ServerConfig::builder_with_provider(provider).with_protocol_versions(&[&TLS13]);
    let config = config.map_err(|error| unusable_ca(error.to_string()))?;
    let mut config = config.with_client_cert_verifier(clients).with_cert_resolver(credentials);
    config.alpn_protocols = vec![b"h2".to_vec()];
    // Disable session resumption, so that every connection presents its certificate.
    config.send_tls13_tickets = 0;
    Ok(Arc::new(config))
}

/// Listens with a backlog for thousands of simultaneous clients.
pub fn listen(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    // The previous process's connections may still be in TIME_WAIT.
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    socket.listen(BACKLOG)
}

/// Yields connections after their handshake. Handshakes run concurrently, so a slow one delays no other.
/// Dropping the stream closes the listener.
pub fn accept(
    listener: TcpListener,
    tls: Arc<ServerConfig>,
) -> ReceiverStream<io::Result<TlsStream<TcpStream>>> {
    let (ready, connections) = mpsc::channel(1);
    tokio::spawn(async move {
        tokio::select! {
            () = ready.closed() => {}
            () = accept_all(&listener, TlsAcceptor::from(tls), &ready) => {}
        }
    });
    ReceiverStream::new(connections)
}

/// Gives a rejected client time to read the alert. The client is already sending, so closing at once would reset the connection
/// before it learns that its certificate is at fault.
async fn drain(mut stream: TcpStream) {
    let discard_input = async {
        let _ = stream.shutdown().await;
        let mut discarded = [0; 4096];
        while stream.read(&mut discarded).await.is_ok_and(|read| read > 0) {}
    };
    // Disconnect a client that keeps sending.
    let _ = timeout(DRAIN_TIMEOUT, discard_input).await;
}

/// Disables Nagle's algorithm, and lets the kernel detect dead peers at no cost to this process.
fn set_socket_options(stream: &TcpStream) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let socket = SockRef::from(stream);
    socket.set_tcp_keepalive(
        &TcpKeepalive::new().with_time(KEEPALIVE_INTERVAL).with_interval(KEEPALIVE_INTERVAL),
    )?;
    socket.set_tcp_user_timeout(Some(TCP_USER_TIMEOUT))
}

/// Whether the client has already closed its connection.
///
/// When thousands of clients connect at once, some time out in the backlog or choose another replica. Their handshakes would
/// delay the clients that still wait.
fn has_hung_up(client: &TcpStream) -> bool {
    // Poll the socket directly, because tokio has no readiness events for a new connection yet.
    let mut sockets = [PollFd::new(client.as_fd(), PollFlags::from_bits_retain(POLLRDHUP))];
    poll(&mut sockets, PollTimeout::ZERO).is_ok_and(|ready_sockets| ready_sockets > 0)
}

async fn accept_all(
    listener: &TcpListener,
    acceptor: TlsAcceptor,
    ready: &mpsc::Sender<io::Result<TlsStream<TcpStream>>>,
) {
    let handshakes = Arc::new(Semaphore::new(MAX_HANDSHAKES));
    // The semaphore is never closed.
    while let Ok(permit) = handshakes.clone().acquire_owned().await {
        let Ok((stream, _)) = listener.accept().await else {
            sleep(ACCEPT_RETRY_DELAY).await;
            continue;
        };
        if has_hung_up(&stream) {
            continue;
        }
        if let Err(error) = set_socket_options(&stream) {
            tracing::debug!(%error, "the connection closed immediately");
            continue;
        }
        let acceptor = acceptor.clone();
        let ready = ready.clone();
        tokio::spawn(async move {
            match timeout(HANDSHAKE_TIMEOUT, acceptor.accept(stream).into_fallible()).await {
                // Sending fails only while the listener closes.
                Ok(Ok(stream)) => {
                    let _ = ready.send(Ok(stream)).await;
                }
                Ok(Err((_, stream))) => drain(stream).await,
                Err(_) => {}
            }
            drop(permit);
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_client_that_closed_in_the_backlog_is_detected() -> io::Result<()> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        for gives_up in [false, true] {
            let mut client = TcpStream::connect(listener.local_addr()?).await?;
            client.write_all(b"a ClientHello").await?;
            let client = (!gives_up).then_some(client);
            let (accepted, _) = listener.accept().await?;
            assert_eq!(has_hung_up(&accepted), client.is_none());
        }
        Ok(())
    }
}
