//! Chooses the address on which the agent and the CLI reach the operator.

use std::fs;
use std::io::{self, ErrorKind};
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::Path;
use std::time::Duration;

use crate::connect::ADDRESS_FILE;

/// The port that the CLI dials if the data directory names none.
const CLI_DEFAULT_PORT: u16 = 9443;
const RETRY_INTERVAL: Duration = Duration::from_millis(200);

/// Returns `requested`, or else a free port on loopback. The CLI reads the choice from `data`.
///
/// If the choice cannot be written there, the operator takes the port that the CLI will dial.
pub fn choose(requested: Option<SocketAddr>, data: &Path) -> io::Result<SocketAddr> {
    let address = match requested {
        Some(address) => address,
        None => free_address(0)?,
    };
    let file = data.join(ADDRESS_FILE);
    let is_recorded = sluice_atomic_file::write(&file, address.to_string().as_bytes()).is_ok();
    if is_recorded || requested.is_some() {
        return Ok(address);
    }
    free_address(recorded_port(&file).unwrap_or(CLI_DEFAULT_PORT)).or_else(|error| {
        tracing::warn!(%error, "cannot write {}, so the CLI needs --operator {address}", file.display());
        Ok(address)
    })
}

/// Fails if the port is in use. With port 0, the kernel picks one.
fn free_address(port: u16) -> io::Result<SocketAddr> {
    TcpListener::bind((Ipv4Addr::LOCALHOST, port))?.local_addr()
}

fn recorded_port(file: &Path) -> Option<u16> {
    let address: SocketAddr = fs::read_to_string(file).ok()?.trim().parse().ok()?;
    Some(address.port())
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
