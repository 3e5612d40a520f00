//! Creates sockets for routing protocols, and opens the TCP connection to a peer.

use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::time::Duration;

use nix::sys::socket::{getsockopt, setsockopt};
use nix::{getsockopt_impl, libc, setsockopt_impl, sockopt_impl};
use socket2::{Domain, Socket, Type};
use tokio::net::{TcpSocket, TcpStream};

use crate::PeerConfig;
use crate::failure::Failure;

/// DSCP CS6, as a traffic class.
const NETWORK_CONTROL: u32 = 0xc0;
/// Longer than the 3 seconds in which ARP gives up, so that an absent host is not mistaken for a wrong password.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(4);
/// The kernel closes a connection whose peer accepts no data for this long, or for the hold time if that is longer.
const SEND_TIMEOUT: Duration = Duration::from_secs(120);

/// The layout of Linux's `struct tcp_md5sig`, which begins with a `sockaddr_storage`.
const MD5_KEY_LENGTH_OFFSET: usize = 130;
const MD5_KEY_OFFSET: usize = 136;
type Md5Option = [u8; MD5_KEY_OFFSET + libc::TCP_MD5SIG_MAXKEYLEN];

sockopt_impl!(TcpMd5Sig, SetOnly, libc::IPPROTO_TCP, libc::TCP_MD5SIG, Md5Option);

/// The start of Linux's `struct tcp_info`. The last word is `tcpi_bytes_acked`.
type InfoStart = [u64; 16];

sockopt_impl!(TcpInfo, GetOnly, libc::IPPROTO_TCP, libc::TCP_INFO, InfoStart);

/// Creates a non-blocking socket in the family of `address`.
pub fn create(address: SocketAddr, kind: Type, ttl: u8) -> io::Result<Socket> {
    let socket = Socket::new(Domain::for_address(address), kind.nonblocking(), None)?;
    if address.is_ipv4() {
        socket.set_ttl_v4(ttl.into())?;
        socket.set_tos_v4(NETWORK_CONTROL)?;
    } else {
        socket.set_only_v6(true)?;
        socket.set_unicast_hops_v6(ttl.into())?;
        socket.set_tclass_v6(NETWORK_CONTROL)?;
    }
    Ok(socket)
}

pub async fn connect(config: &PeerConfig) -> Result<TcpStream, Failure> {
    let socket = tcp_socket(config, crate::ttl::of(config).await).map_err(Failure::Connect)?;
    if let Some(source) = config.source {
        socket.bind(SocketAddr::new(source, 0)).map_err(|error| Failure::Source(source, error))?;
    }
    if let Some(password) = &config.password {
        setsockopt(&socket, TcpMd5Sig, &md5_option(config.address, password)?).map_err(Failure::Md5)?;
    }
    match tokio::time::timeout(CONNECT_TIMEOUT, socket.connect(config.address)).await {
        Ok(Ok(stream)) => Ok(stream),
        Ok(Err(error)) if error.kind() == ErrorKind::ConnectionRefused => Err(Failure::Refused),
        Ok(Err(error)) if error.kind() == ErrorKind::ConnectionReset => Err(Failure::Rejected),
        Ok(Err(error)) => Err(Failure::Connect(error)),
        Err(_) if config.password.is_some() => Err(Failure::TimeoutWithPassword),
        Err(_) => Err(Failure::TimeoutWithoutPassword),
    }
}

/// Returns the number of bytes that the peer's TCP has acknowledged.
pub fn acknowledged_bytes(stream: &TcpStream) -> Option<u64> {
    getsockopt(stream, TcpInfo).ok().map(|[.., acknowledged]| acknowledged)
}

fn tcp_socket(config: &PeerConfig, ttl: u8) -> io::Result<TcpSocket> {
    let socket = create(config.address, Type::STREAM, ttl)?;
    socket.set_tcp_nodelay(true)?;
    socket.set_tcp_user_timeout(Some(SEND_TIMEOUT.max(config.hold_time)))?;
    Ok(TcpSocket::from_std_stream(socket.into()))
}

fn md5_option(peer: SocketAddr, key: &[u8]) -> Result<Md5Option, Failure> {
    if !(1..=libc::TCP_MD5SIG_MAXKEYLEN).contains(&key.len()) {
        return Err(Failure::PasswordLength);
    }
    let mut option = [0; size_of::<Md5Option>()];
    let mut put = |offset: usize, bytes: &[u8]| option[offset..][..bytes.len()].copy_from_slice(bytes);
    put(0, &(i32::from(Domain::for_address(peer)) as libc::sa_family_t).to_ne_bytes());
    match peer {
        SocketAddr::V4(peer) => put(std::mem::offset_of!(libc::sockaddr_in, sin_addr), &peer.ip().octets()),
        SocketAddr::V6(peer) => put(std::mem::offset_of!(libc::sockaddr_in6, sin6_addr), &peer.ip().octets()),
    }
    put(MD5_KEY_LENGTH_OFFSET, &(key.len() as u16).to_ne_bytes());
    put(MD5_KEY_OFFSET, key);
    Ok(option)
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn acknowledged_bytes_follow_the_sent_data() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut node = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let (mut router, _) = listener.accept().await.unwrap();
        let before = acknowledged_bytes(&node).unwrap();
        node.write_all(&[0; 19]).await.unwrap();
        router.read_exact(&mut [0; 19]).await.unwrap();
        // The reply carries the acknowledgement.
        router.write_u8(0).await.unwrap();
        node.read_u8().await.unwrap();
        assert_eq!(acknowledged_bytes(&node), Some(before + 19));
    }
}
