//! Begins connections to the node that is checked, and counts the challenges that reach this node's TCP stack.

use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use anyhow::Context;
use etherparse::{Ipv4Slice, TcpSlice};
use socket2::{Domain, Protocol, SockFilter, Socket, Type};
use tokio::net::{TcpStream, UdpSocket};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::peer::PACE;

/// Each connection is abandoned before its retransmission timer fires, which bounds the packets.
const CONNECTION_TIME: Duration = Duration::from_millis(500);
/// The longest wait for challenges after the last connection has ended.
const WAIT: Duration = Duration::from_millis(1500);

pub struct ChallengeCounts {
    /// The connections that got a valid challenge.
    pub valid: u32,
    /// The challenges with a wrong checksum.
    pub corrupt: u32,
}

struct Challenge {
    destination_port: u16,
    has_valid_checksum: bool,
}

/// Begins `count` connections, and counts the challenges that they get.
pub async fn provoke(target: SocketAddr, count: u32) -> anyhow::Result<ChallengeCounts> {
    let tap = tap(target).context("cannot open a raw socket, which needs CAP_NET_RAW")?;
    let mut connections = JoinSet::new();
    for _ in 0..count {
        connections.spawn(async move { timeout(CONNECTION_TIME, TcpStream::connect(target)).await });
        sleep(PACE).await;
    }
    connections.join_all().await;

    let local = tap.local_addr()?.ip();
    let end = Instant::now() + WAIT;
    let mut buffer = [0; 128];
    let mut ports = BTreeSet::new();
    let mut corrupt = 0;
    while ports.len() < count as usize
        && Instant::now() < end
        && let Ok(received) = timeout_at(end, tap.recv(&mut buffer)).await
    {
        // The socket also reports the ICMP errors of other connections.
        let Ok(length) = received else { continue };
        let Some(challenge) = parse_challenge(&buffer[..length], target.ip(), local) else { continue };
        if challenge.has_valid_checksum {
            ports.insert(challenge.destination_port);
        } else {
            corrupt += 1;
        }
    }
    Ok(ChallengeCounts { valid: ports.len() as u32, corrupt })
}

/// Opens a raw socket for the segments from the target's port. It gets them after the firewall and before the checksum test.
fn tap(target: SocketAddr) -> io::Result<UdpSocket> {
    const HEADER_LENGTH_TO_X: u16 = 0xb1;
    const ZERO_TO_X: u16 = 0x01;
    const LOAD_HALF_AT_X: u16 = 0x48;
    const JUMP_IF_EQUAL: u16 = 0x15;
    const RETURN: u16 = 0x06;
    let socket = Socket::new(Domain::for_address(target), Type::RAW.nonblocking(), Some(Protocol::TCP))?;
    socket.attach_filter(&[
        // Only an IPv4 socket gets the IP header.
        SockFilter::new(if target.is_ipv4() { HEADER_LENGTH_TO_X } else { ZERO_TO_X }, 0, 0, 0),
        SockFilter::new(LOAD_HALF_AT_X, 0, 0, 0),
        SockFilter::new(JUMP_IF_EQUAL, 0, 1, target.port().into()),
        SockFilter::new(RETURN, 0, 0, u32::MAX),
        SockFilter::new(RETURN, 0, 0, 0),
    ])?;
    // A driver may charge a page for each packet.
    socket.set_recv_buffer_size(1 << 20)?;
    socket.connect(&SocketAddr::new(target.ip(), 0).into())?;
    // Discard the segments that arrived before the filter was attached.
    while io::Read::read(&mut &socket, &mut [0]).is_ok() {}
    UdpSocket::from_std(socket.into())
}

/// Returns `None` unless the packet is a plain ACK.
fn parse_challenge(packet: &[u8], from: IpAddr, to: IpAddr) -> Option<Challenge> {
    let segment = if from.is_ipv4() { Ipv4Slice::from_slice(packet).ok()?.payload().payload } else { packet };
    let tcp = TcpSlice::from_slice(segment).ok()?;
    let is_plain_ack = tcp.ack() && !tcp.syn() && !tcp.rst() && !tcp.fin();
    if !is_plain_ack {
        return None;
    }

    let expected = match (from, to) {
        (IpAddr::V4(from), IpAddr::V4(to)) => tcp.calc_checksum_ipv4(from.octets(), to.octets()),
        (IpAddr::V6(from), IpAddr::V6(to)) => tcp.calc_checksum_ipv6(from.octets(), to.octets()),
        _ => return None,
    };
    // 0 and 0xffff are the same number in ones' complement.
    let has_valid_checksum = expected.ok()? % 0xffff == tcp.checksum() % 0xffff;
    Some(Challenge { destination_port: tcp.destination_port(), has_valid_checksum })
}
