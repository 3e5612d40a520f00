//! Chooses the address on which the agent and the CLI reach the operator.

use std::io::{self, ErrorKind};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener};
use std::time::Duration;

const DEFAULT_ADDRESS: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 9443);
const RETRY_INTERVAL: Duration = Duration::from_millis(200);

/// Returns the default address, or a free port if another program has that one. The CLI reads the choice from the data directory.
pub fn default_address() -> io::Result<SocketAddr> {
    match TcpListener::bind(DEFAULT_ADDRESS) {
        Err(error) if error.kind() == ErrorKind::AddrInUse => {
            let free = TcpListener::bind((DEFAULT_ADDRESS.ip(), 0))?.local_addr()?;
            tracing::warn!("{DEFAULT_ADDRESS} is in use, so the operator listens on {free}");
            Ok(free)
        }
        _ => Ok(DEFAULT_ADDRESS),
    }
}

/// Waits until an interface has the address. At boot, Sluice starts before the network is configured.
pub async fn wait_for_address(address: SocketAddr) {
    let is_missing = || {
        TcpListener::bind((address.ip(), 0)).is_err_and(|error| error.kind() == ErrorKind::AddrNotAvailable)
    };
    if is_missing() {
        tracing::warn!(
            "--listen {address}: no interface has this address; the operator starts when one does"
        );
    }
    while is_missing() {
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}
