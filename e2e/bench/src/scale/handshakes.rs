//! Serves bare TLS handshakes to the whole fleet, as a baseline for the operator's cold start.
//!
//! No operator can avoid these handshakes. Their duration depends on the machine's other load, so the cold start time is
//! meaningful only in comparison with it.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::time::SystemTime;

use sluice_pki::{Credentials, Directory, accept, listen, server_tls};
use sluice_proto::OPERATOR_NAME;
use tokio::task::JoinSet;
use tokio_stream::StreamExt;

use super::operator::authority;

/// A listener that completes the operator's TLS handshake and serves nothing. It closes on drop.
pub struct Port {
    pub address: SocketAddr,
    _connections: JoinSet<()>,
}

impl Port {
    pub async fn open(place: &Path) -> anyhow::Result<Port> {
        let authority = Directory::at(authority(place), SystemTime::now())?.authority;
        let names = [OPERATOR_NAME.to_owned()];
        let own = Credentials::new(authority.into(), &names, Credentials::VALIDITY, SystemTime::now)?;
        let listener = listen((Ipv4Addr::LOCALHOST, 0).into())?;
        let (address, mut connections) = (listener.local_addr()?, JoinSet::new());
        let mut done = accept(listener, server_tls(own)?);
        connections.spawn(async move {
            let mut open = Vec::new();
            while let Some(connection) = done.next().await {
                open.push(connection);
            }
        });
        Ok(Port { address, _connections: connections })
    }
}
