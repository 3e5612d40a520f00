//! Opens the port for metrics and probes, which no daemon needs in order to enforce policies.

use std::net::SocketAddr;
use std::time::Duration;

use tokio::net::TcpListener;
use tokio::time::sleep;

const RETRY: Duration = Duration::from_secs(1);

/// Binds `address`. While that fails, logs one warning and keeps trying.
pub async fn listen_when_free(address: SocketAddr) -> TcpListener {
    let mut has_warned = false;
    loop {
        match TcpListener::bind(address).await {
            Ok(listener) => {
                if has_warned {
                    tracing::info!("serving metrics and probes on {address}");
                }
                return listener;
            }
            Err(error) if !has_warned => {
                has_warned = true;
                tracing::warn!(
                    "cannot serve metrics and probes on {address} ({error}): free the port, or choose another \
                     address with --metrics or --agent-metrics"
                );
            }
            Err(_) => {}
        }
        sleep(RETRY).await;
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::timeout;

    use super::*;

    #[tokio::test]
    async fn a_busy_port_is_taken_once_it_is_free() {
        let holder = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = holder.local_addr().unwrap();
        let mut waiting = tokio::spawn(listen_when_free(address));
        assert!(timeout(RETRY / 10, &mut waiting).await.is_err());
        drop(holder);
        assert_eq!(timeout(10 * RETRY, waiting).await.unwrap().unwrap().local_addr().unwrap(), address);
    }
}
