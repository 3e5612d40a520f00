//! Chooses the loopback addresses of the servers that a test starts later.

use std::io::ErrorKind;
use std::net::{SocketAddr, TcpListener};
use std::sync::atomic::{AtomicU16, Ordering};

/// Returns a free address that no other caller in this process gets.
///
/// The port is below the kernel's ephemeral range. The kernel could assign an ephemeral port again before the server binds it.
pub fn unused_address() -> SocketAddr {
    static NEXT_PORT: AtomicU16 = AtomicU16::new(21_000);
    loop {
        let address = SocketAddr::from(([127, 0, 0, 1], NEXT_PORT.fetch_add(1, Ordering::Relaxed)));
        if !TcpListener::bind(address).is_err_and(|error| error.kind() == ErrorKind::AddrInUse) {
            return address;
        }
    }
}
