//! Sends datagrams and opens connections to the node that is checked, with ordinary sockets.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use anyhow::Context;
use tokio::net::{TcpStream, UdpSocket};
use tokio::time::{Instant, sleep, timeout};

/// The pause between two flows.
pub const PACE: Duration = Duration::from_millis(1);
/// Lets the datagram before a connection arrive first, on any queue.
const HEAD_START: Duration = Duration::from_millis(100);
/// Allows for a retransmission.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(2500);
/// Every IPv4 host accepts a packet of this size (RFC 791).
const MIN_MTU: u32 = 576;
const IPV4_AND_UDP_HEADER_BYTES: usize = 28;
const IPV6_AND_UDP_HEADER_BYTES: usize = 48;

/// Sends each datagram from another port. A small one holds only the token, and a full-sized one begins with it.
pub async fn send_datagrams(target: SocketAddr, token: u64, count: u32, mtu: u32) -> anyhow::Result<()> {
    let header_bytes = if target.is_ipv4() { IPV4_AND_UDP_HEADER_BYTES } else { IPV6_AND_UDP_HEADER_BYTES };
    let small = token.to_be_bytes();
    let mut full = small.to_vec();
    full.resize(mtu.clamp(MIN_MTU, u16::MAX.into()) as usize - header_bytes, 0);

    for _ in 0..count {
        for payload in [small.as_slice(), full.as_slice()] {
            send(target, payload).await?;
            sleep(PACE).await;
        }
    }
    Ok(())
}

/// Returns the milliseconds of a handshake. The datagram before it makes an armed target challenge this node again.
pub async fn connect(target: SocketAddr) -> anyhow::Result<Option<u32>> {
    send(target, &[]).await?;
    sleep(HEAD_START).await;
    let begun = Instant::now();
    let is_connected = matches!(timeout(CONNECT_TIMEOUT, TcpStream::connect(target)).await, Ok(Ok(_)));
    Ok(is_connected.then(|| begun.elapsed().as_millis() as u32))
}

async fn send(target: SocketAddr, payload: &[u8]) -> anyhow::Result<()> {
    let any: IpAddr =
        if target.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let sent = async { UdpSocket::bind((any, 0)).await?.send_to(payload, target).await };
    sent.await.map(drop).with_context(|| format!("its routes or its firewall refuse packets to {target}"))
}
