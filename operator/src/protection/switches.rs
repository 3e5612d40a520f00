//! Receives sFlow over UDP from the switches that the fleet configuration lists. Only the leader listens.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use ipnet::IpNet;
use sluice_distribute::Flows;
use sluice_plan::Sflow;
use sluice_proto::v1::FlowBatch;
use tokio::net::UdpSocket;
use tokio::sync::watch;
use tokio::time::sleep;

use super::counters::ProtectionCounters;

const RETRY_INTERVAL: Duration = Duration::from_secs(5);
const MAX_DATAGRAM_BYTES: usize = 65_535;

/// Follows the configuration until its sender is dropped.
pub async fn run(mut settings: watch::Receiver<Sflow>, flows: Flows, counters: Arc<ProtectionCounters>) {
    loop {
        let Sflow { listen, senders, .. } = settings.borrow_and_update().clone();
        let serve = async {
            let Some(address) = listen else { return std::future::pending().await };
            let Err(error) = receive(address, &senders, &flows, &counters).await;
            tracing::error!(%address, %error, "cannot receive sFlow: check sflow.listen in the fleet configuration");
            sleep(RETRY_INTERVAL).await;
        };
        tokio::select! {
            changed = settings.changed() => if changed.is_err() { return },
            () = serve => {}
        }
    }
}

async fn receive(
    address: SocketAddr,
    senders: &[IpNet],
    flows: &Flows,
    counters: &ProtectionCounters,
) -> io::Result<!> {
    let socket = UdpSocket::bind(address).await?;
    tracing::info!(%address, "listening for sFlow");
    let mut buffer = vec![0; MAX_DATAGRAM_BYTES];
    loop {
        let (length, peer) = socket.recv_from(&mut buffer).await?;
        let sender = peer.ip().to_canonical();
        if senders.iter().any(|net| net.contains(&sender)) {
            let batch = FlowBatch { datagrams: vec![buffer[..length].to_vec()], ..FlowBatch::default() };
            flows.publish(&format!("{}{sender}", Flows::SWITCH), batch);
        } else {
            counters.datagrams_unlisted.add(1);
        }
    }
}
