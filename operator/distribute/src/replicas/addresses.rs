//! Resolves replicas' addresses, also while DNS is down. A filter may drop DNS replies, and removing that filter needs a quorum.
//! In a new cluster, the DNS pods may be waiting for the operator to remove the readiness taint.

use std::collections::BTreeMap;
use std::fs::read_to_string;
use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll};
use std::time::Duration;

use hyper_util::rt::TokioIo;
use tokio::net::{TcpStream, lookup_host};
use tokio::time::timeout;
use tonic::transport::Uri;
use tower_service::Service;

/// The TCP connect timeout for each address. It is shorter than an election timeout.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(500);
/// How long to wait for DNS if a fallback address exists. A later answer is used for the next connection.
const RESOLVE_TIMEOUT: Duration = Duration::from_millis(200);

/// A connector that remembers the last address of each `HOST:PORT`. It persists them in a file with one name and address per
/// line.
#[derive(Clone)]
pub struct Addresses {
    file: Arc<PathBuf>,
    published: Option<PathBuf>,
    last: Arc<Mutex<BTreeMap<String, SocketAddr>>>,
}

impl Addresses {
    pub fn open(file: PathBuf) -> Addresses {
        // The file is only a cache, so a missing file or an invalid line is ignored.
        let text = read_to_string(&file).unwrap_or_default();
        let parse_line = |line: &str| {
            let (name, address) = line.split_once(' ')?;
            Some((name.to_owned(), address.parse().ok()?))
        };
        let last = text.lines().filter_map(parse_line).collect();
        Addresses { file: file.into(), published: None, last: Arc::new(Mutex::new(last)) }
    }

    /// Adds a directory in which replicas publish their addresses: one file per host name, holding `IP:PORT`.
    #[must_use]
    pub fn with_published(self, published: Option<PathBuf>) -> Addresses {
        Addresses { published, ..self }
    }

    /// Returns the addresses to try without DNS: the published one, then the one that was used last.
    fn fallbacks(&self, name: &str) -> Vec<SocketAddr> {
        let mut addresses = Vec::from_iter(self.published_address(name));
        if let Some(last) = self.last_address(name)
            && !addresses.contains(&last)
        {
            addresses.push(last);
        }
        addresses
    }

    fn published_address(&self, name: &str) -> Option<SocketAddr> {
        let directory = self.published.as_ref()?;
        let (host, _port) = name.rsplit_once(':')?;
        read_to_string(directory.join(host)).ok()?.trim().parse().ok()
    }

    fn last_address(&self, name: &str) -> Option<SocketAddr> {
        // No code that can panic runs under the lock.
        self.last.lock().unwrap_or_else(PoisonError::into_inner).get(name).copied()
    }

    async fn connect(self, name: String) -> io::Result<TcpStream> {
        let fallbacks = self.fallbacks(&name);
        let resolving = tokio::spawn(self.clone().resolve(name.clone()));
        let addresses = if fallbacks.is_empty() {
            resolving.await??
        } else {
            match timeout(RESOLVE_TIMEOUT, resolving).await {
                // The lookup has ended in time, without a panic, and with an answer.
                Ok(Ok(Ok(addresses))) => addresses,
                _ => fallbacks,
            }
        };
        let stream = connect_to_any(&addresses).await?;
        stream.set_nodelay(true)?;
        self.remember(name, stream.peer_addr()?);
        Ok(stream)
    }

    async fn resolve(self, name: String) -> io::Result<Vec<SocketAddr>> {
        let addresses: Vec<SocketAddr> = lookup_host(&name).await?.collect();
        let last = self.last_address(&name);
        // The replica has moved. Store the new address here, because the caller may have stopped waiting for the answer.
        if let Some(first) = addresses.first()
            && last.is_some_and(|last| !addresses.contains(&last))
        {
            self.remember(name, *first);
        }
        Ok(addresses)
    }

    fn remember(&self, name: String, address: SocketAddr) {
        let is_ip_address = name.parse::<SocketAddr>().is_ok();
        if is_ip_address {
            return;
        }
        let mut last = self.last.lock().unwrap_or_else(PoisonError::into_inner);
        let previous = last.insert(name, address);
        if previous == Some(address) {
            return;
        }
        let text: String = last.iter().map(|(name, address)| format!("{name} {address}\n")).collect();
        if let Err(error) = sluice_atomic_file::write(&self.file, text.as_bytes()) {
            tracing::warn!(file = %self.file.display(), %error, "cannot store the replicas' addresses");
        }
    }
}

/// Tries the addresses in order, each with its own time-out.
async fn connect_to_any(addresses: &[SocketAddr]) -> io::Result<TcpStream> {
    let mut failure = io::ErrorKind::AddrNotAvailable.into();
    for address in addresses {
        match timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await {
            Ok(Ok(stream)) => return Ok(stream),
            Ok(Err(error)) => failure = error,
            Err(elapsed) => failure = elapsed.into(),
        }
    }
    Err(failure)
}

impl Service<Uri> for Addresses {
    type Response = TokioIo<TcpStream>;
    type Error = io::Error;
    type Future = Pin<Box<dyn Future<Output = io::Result<Self::Response>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let name = uri.authority().map_or_default(ToString::to_string);
        let connecting = self.clone().connect(name);
        Box::pin(async { connecting.await.map(TokioIo::new) })
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn stored_address_is_used_when_the_name_does_not_resolve() -> io::Result<()> {
        let place = tempfile::tempdir()?;
        let file = place.path().join("replicas");
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let address = listener.local_addr()?;
        // Without a port the lookup fails before any DNS server is asked.
        let nowhere = "operator-1.invalid".to_owned();
        assert!(Addresses::open(file.clone()).connect(nowhere.clone()).await.is_err());

        let named = format!("localhost:{}", address.port());
        Addresses::open(file.clone()).connect(named.clone()).await?;
        let kept = read_to_string(&file)?;
        assert!(kept.starts_with(&format!("{named} ")), "{kept}");
        std::fs::write(&file, format!("{kept}a line of another time\n{nowhere} {address}\n"))?;
        let addresses = Addresses::open(file).connect(nowhere).await?;
        assert_eq!(addresses.peer_addr()?, address);
        Ok(())
    }

    #[tokio::test]
    async fn published_address_is_used_when_the_name_does_not_resolve() -> io::Result<()> {
        let directory = tempfile::tempdir()?;
        let addresses = Addresses::open(directory.path().join("replicas"))
            .with_published(Some(directory.path().to_owned()));
        // An empty label is invalid, so the resolver fails without sending a query.
        let (host, name) = ("operator..invalid", "operator..invalid:9443");
        assert!(addresses.clone().connect(name.to_owned()).await.is_err());
        let listeners = [TcpListener::bind("127.0.0.1:0").await?, TcpListener::bind("127.0.0.1:0").await?];
        // The replica moves, and its old address still accepts connections.
        for listener in &listeners {
            std::fs::write(directory.path().join(host), listener.local_addr()?.to_string())?;
            let stream = addresses.clone().connect(name.to_owned()).await?;
            assert_eq!(stream.peer_addr()?, listener.local_addr()?);
        }
        Ok(())
    }
}
