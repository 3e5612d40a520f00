//! Listens on the registration socket and answers each connection.

use std::fs::{self, Permissions};
use std::io::{self, ErrorKind};
use std::os::fd::OwnedFd;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use tokio::io::AsyncWriteExt;
use tokio::net::{UnixListener, UnixSocket, UnixStream};
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::{sleep, timeout};

use crate::xsk::receive::receive;
use crate::xsk::request::{Request, answer};

/// Further clients wait in the backlog.
pub(crate) const MAX_CONNECTIONS: usize = 16;
const BACKLOG: u32 = 128;
/// The time that a client has to send its request, and again to take the answer.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(2);
/// The pause after a failed accept, which usually means that the process has no free descriptors.
const ACCEPT_RETRY: Duration = Duration::from_secs(1);

/// Serves registrations at `path` until the future is dropped. Only the process's own user and root can connect.
///
/// `register` gets each valid request with a bound AF_XDP socket, and the client gets its error. It may block. It must not keep
/// the descriptor, because the kernel ends a registration only when the last descriptor of the socket closes.
///
/// # Errors
/// The socket cannot be created, or another process listens on it.
pub async fn serve(
    path: &Path,
    register: impl Fn(Request, OwnedFd) -> Result<(), String> + Send + Sync + 'static,
) -> io::Result<()> {
    let listener = listen(path).await?;
    let register = Arc::new(register);
    let mut connections = JoinSet::new();
    loop {
        if connections.len() >= MAX_CONNECTIONS {
            connections.join_next().await;
        }
        match listener.accept().await {
            Ok((stream, _)) => {
                connections.spawn(handle(stream, Arc::clone(&register)));
            }
            Err(error) => {
                tracing::warn!(%error, "cannot accept an AF_XDP registration");
                sleep(ACCEPT_RETRY).await;
            }
        }
    }
}

async fn listen(path: &Path) -> io::Result<UnixListener> {
    let in_use = || io::Error::new(ErrorKind::AddrInUse, "another process is listening on it");
    match UnixStream::connect(path).await {
        Ok(_) => return Err(in_use()),
        Err(error) => match error.kind() {
            // A listener with a full backlog answers `WouldBlock`.
            ErrorKind::WouldBlock => return Err(in_use()),
            ErrorKind::ConnectionRefused => fs::remove_file(path)?,
            ErrorKind::NotFound => {}
            _ => return Err(error),
        },
    }

    let socket = UnixSocket::new_stream()?;
    socket.bind(path)?;
    // No client can connect before `listen`, so the umask's mode never applies.
    fs::set_permissions(path, Permissions::from_mode(0o600))?;
    socket.listen(BACKLOG)
}

async fn handle<F>(mut stream: UnixStream, register: Arc<F>)
where
    F: Fn(Request, OwnedFd) -> Result<(), String> + Send + Sync + 'static,
{
    let outcome = match timeout(TIMEOUT, receive(&stream)).await {
        Ok(Ok((request, socket))) => spawn_blocking(move || register(request, socket))
            .await
            .unwrap_or_else(|_| Err("the agent failed to register the socket; see its log".into())),
        Ok(Err(error)) => Err(error),
        Err(_) => {
            Err(format!("no complete request arrived within {TIMEOUT:?}; end the request with a newline"))
        }
    };
    if let Err(error) = &outcome {
        tracing::debug!(?error, "rejected an AF_XDP registration");
    }
    // A client that has gone needs no answer.
    _ = timeout(TIMEOUT, stream.write_all(answer(&outcome).as_bytes())).await;
}
